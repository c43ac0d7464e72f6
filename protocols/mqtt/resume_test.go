package mqtt

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
)

func sampleResumeState() *resumeState {
	k := &resumeState{last: 65535, count: 1 << 50}
	for i := range 5 {
		s := slot{id: uint16(i + 1), qos: 1, stage: due, count: uint64(1000 + i), partition: int32(i), offset: 1 << (10 * i)}
		k.slots = append(k.slots, savedSlot{s, fmt.Sprint("a/", i%2)})
	}
	s := slot{id: 9, qos: 2, stage: released, persisted: true, count: 7}
	k.retained = append(k.retained, savedRetained{savedSlot{s, "a/0"}, retainedRef{"a/0/x", 77, "copy"}, 1 << 20})
	return k
}

func encoded(k *resumeState) []byte {
	b, _ := k.encode(8 << 20)
	return b
}

func TestResumeStateRoundTrip(t *testing.T) {
	k := sampleResumeState()
	got, err := decodeResumeState(encoded(k))
	if err != nil || !reflect.DeepEqual(got, k) {
		t.Errorf("got %+v, %v, want %+v", got, err, k)
	}
	if got, err := decodeResumeState(nil); got != nil || err != nil {
		t.Error(got, err)
	}
}

// TestResumeStateIsBounded checks that deliveries beyond the size limit are left out.
func TestResumeStateIsBounded(t *testing.T) {
	k, filter := &resumeState{}, strings.Repeat("x", 60_000)
	for i := range maxInFlight {
		k.slots = append(k.slots, savedSlot{slot{id: uint16(i + 1), qos: 1}, filter})
		k.retained = append(k.retained, savedRetained{savedSlot{slot{id: uint16(i + 1), qos: 1}, "f"}, retainedRef{strings.Repeat("y", 100), 1, ""}, 0})
	}
	const limit = 1 << 20
	b, complete := k.encode(limit)
	if len(b) > limit || complete {
		t.Errorf("got %d bytes, complete %v; want at most %d, incomplete", len(b), complete, limit)
	}
	if got, err := decodeResumeState(b); err != nil || len(got.retained) < 1000 {
		t.Error(err)
	}
}

// FuzzDecodeResumeState checks that arbitrary input causes at most an error.
func FuzzDecodeResumeState(f *testing.F) {
	f.Add(encoded(sampleResumeState()))
	f.Add([]byte{resumeStateVersion, 0xff, 0xff, 0xff})
	f.Add([]byte{2})
	f.Fuzz(func(t *testing.T, b []byte) {
		k, err := decodeResumeState(b)
		if err == nil && k != nil {
			if again, err := decodeResumeState(encoded(k)); err != nil || !reflect.DeepEqual(again, k) {
				t.Errorf("round trip of %+v gave %+v, %v", k, again, err)
			}
		}
	})
}
