package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
)

// file is a segment in memory.
type file struct{ *bytes.Reader }

func (file) Close() error { return nil }

// holds makes the node serve the given segments, indexed by ID.
func (m *member) holds(segments map[uint64][]byte, opened *atomic.Int32) {
	r := *m.node.replicas.Load()
	r.Groups = slices.Clone(r.Groups)
	r.Groups[1].Segment = func(id uint64) (Segment, int64, error) {
		b, ok := segments[id]
		if !ok {
			return nil, 0, fmt.Errorf("segment %d: %w", id, fs.ErrNotExist)
		}
		opened.Add(1)
		return file{bytes.NewReader(b)}, int64(len(b)), nil
	}
	m.node.replicas.Store(&r)
}

// TestFetchSegmentFromPeers checks that a segment is fetched from any offset, that calls
// rotate among the peers that have it, and that ErrNotExist is returned only if every
// peer reports it missing.
func TestFetchSegmentFromPeers(t *testing.T) {
	list := startThreeNodes(t)
	content := bytes.Repeat([]byte("0123456789"), 60_000)
	var opened [3]atomic.Int32
	list[0].holds(nil, &opened[0])
	list[1].holds(map[uint64][]byte{1: content, 2: content}, &opened[1])
	list[2].holds(map[uint64][]byte{2: content}, &opened[2])
	get := func(id uint64, from int64) ([]byte, error) {
		r, err := list[0].node.Segment(t.Context(), placedGroup, id, from)
		if err != nil {
			return nil, err
		}
		b, err := io.ReadAll(r)
		return b, errors.Join(err, r.Close())
	}
	for range 4 {
		for _, from := range []int64{0, 300_001, int64(len(content))} {
			if b, err := get(1, from); err != nil || !bytes.Equal(b, content[from:]) {
				t.Fatalf("read %d bytes from offset %d (error: %v), want the rest of the segment", len(b), from, err)
			}
		}
	}
	for range 4 {
		if _, err := get(2, 0); err != nil {
			t.Fatal(err)
		}
	}
	if opened[1].Load() != 14 || opened[2].Load() != 2 {
		t.Fatalf("peers served %d and %d requests, want 14 and 2", opened[1].Load(), opened[2].Load())
	}
	if _, err := get(3, 0); !errors.Is(err, ErrNoSegment) || !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("segment missing on all peers: got %v, want ErrNoSegment and ErrNotExist", err)
	}
	list[2].stop()
	if _, err := get(3, 0); !errors.Is(err, ErrNoSegment) || errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("segment missing with one peer down: got %v, want ErrNoSegment without ErrNotExist", err)
	}
}
