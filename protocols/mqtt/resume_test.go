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

func TestResumeStateRoundTrip(t *testing.T) {
	k := sampleResumeState()
	got, err := decodeResumeState(k.append(nil))
	if err != nil || !reflect.DeepEqual(got, k) {
		t.Errorf("got %+v, %v, want %+v", got, err, k)
	}
	if got, err := decodeResumeState(nil); got != nil || err != nil {
		t.Error(got, err)
	}
}

// TestResumeStateIsBounded checks that deliveries beyond the size limit are left out.
func TestResumeStateIsBounded(t *testing.T) {
	k := &resumeState{}
	for i := range maxInFlight {
		k.slots = append(k.slots, savedSlot{slot{id: uint16(i + 1), qos: 1}, strings.Repeat("x", 60_000)})
		k.retained = append(k.retained, savedRetained{savedSlot{slot{id: uint16(i + 1), qos: 1}, "f"}, retainedRef{strings.Repeat("y", 100), 1, ""}, 0})
	}
	b := k.append(nil)
	if len(b) > maxResumeState {
		t.Errorf("encoded size %d exceeds the limit", len(b))
	}
	if got, err := decodeResumeState(b); err != nil || len(got.retained) < 1000 {
		t.Error(err)
	}
}

// FuzzDecodeResumeState checks that arbitrary input causes at most an error.
func FuzzDecodeResumeState(f *testing.F) {
	f.Add(sampleResumeState().append(nil))
	f.Add([]byte{resumeStateVersion, 0xff, 0xff, 0xff})
	f.Add([]byte{2})
	f.Fuzz(func(t *testing.T, b []byte) {
		k, err := decodeResumeState(b)
		if err == nil && k != nil {
			if again, err := decodeResumeState(k.append(nil)); err != nil || !reflect.DeepEqual(again, k) {
				t.Errorf("round trip of %+v gave %+v, %v", k, again, err)
			}
		}
	})
}
