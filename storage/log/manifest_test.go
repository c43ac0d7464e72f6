package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"testing"
)

func TestManifestCodec(t *testing.T) {
	m := &Manifest{
		Index:      9,
		Segments:   []SegmentMeta{{3, 100, 0xdead}, {1, 5, 6}},
		Partitions: []PartitionMeta{{1, 0, 4}, {8, 2, 2}},
	}

	m.Superseded = []SupersededRange{{1, 0, 2}, {1, 4, 4}, {8, 0, 6}}
	b := m.Append(nil)
	got, rest, err := DecodeManifest(append(b, "rest"...))
	if err != nil || fmt.Sprint(got) != fmt.Sprint(m) || string(rest) != "rest" {
		t.Fatalf("DecodeManifest = %v, %q, %v; want the original manifest and the trailing bytes", got, rest, err)
	}

	for cut := range b {
		if _, _, err := DecodeManifest(b[:cut]); !errors.Is(err, ErrManifest) {
			t.Fatalf("DecodeManifest of the first %d bytes = %v, want ErrManifest", cut, err)
		}
	}

	b[0]++
	if _, _, err := DecodeManifest(b); !errors.Is(err, ErrManifest) {
		t.Fatalf("DecodeManifest with an unsupported version = %v, want ErrManifest", err)
	}

	b[0]--
	binary.BigEndian.PutUint32(b[17:], 1<<31)
	if _, _, err := DecodeManifest(b); !errors.Is(err, ErrManifest) {
		t.Fatalf("DecodeManifest with a huge count = %v, want ErrManifest", err)
	}
}

func FuzzManifest(f *testing.F) {
	m := &Manifest{Index: 9, Segments: []SegmentMeta{{3, 100, 0xdead}}, Partitions: []PartitionMeta{{1, 0, 4}, {8, 2, 2}}}
	f.Add(m.Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		m, rest, err := DecodeManifest(b)
		if err != nil {
			return
		}
		if again := m.Append(nil); string(again)+string(rest) != string(b) {
			t.Fatalf("manifest %x was re-encoded as %x", b, again)
		}
	})
}
