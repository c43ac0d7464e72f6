package mqtt

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func sampleResumeState() *resumeState {
	r := &resumeState{last: 65535, count: 1 << 50}
	for i := range 5 {
		s := slot{id: uint16(i + 1), qos: 1, stage: due, count: uint64(1000 + i), partition: int32(i), offset: 1 << (10 * i)}
		r.slots = append(r.slots, savedSlot{s, fmt.Sprint("a/", i%2)})
	}
	s := slot{id: 9, qos: 2, stage: released, persisted: true, count: 7}
	r.retained = append(r.retained, savedRetained{savedSlot{s, "a/0"}, retainedRef{"a/0/x", 77, "copy"}, 1 << 20})
	return r
}

func encoded(r *resumeState) []byte {
	b, _ := r.encode(8 << 20)
	return b
}

func TestResumeStateRoundTrip(t *testing.T) {
	r := sampleResumeState()
	got, err := decodeResumeState(encoded(r))
	if err != nil || !reflect.DeepEqual(got, r) {
		t.Errorf("got %+v, %v, want %+v", got, err, r)
	}
	if got, err := decodeResumeState(nil); got != nil || err != nil {
		t.Error(got, err)
	}
}

// TestResumeStateIsBounded checks that deliveries beyond the size limit are left out.
func TestResumeStateIsBounded(t *testing.T) {
	r, filter := &resumeState{}, strings.Repeat("x", 60_000)
	for i := range maxInFlight {
		r.slots = append(r.slots, savedSlot{slot{id: uint16(i + 1), qos: 1}, filter})
		r.retained = append(r.retained, savedRetained{
			savedSlot{slot{id: uint16(i + 1), qos: 1}, "f"},
			retainedRef{strings.Repeat("y", 100), 1, ""},
			0,
		})
	}

	const limit = 1 << 20
	b, complete := r.encode(limit)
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
		r, err := decodeResumeState(b)
		if err == nil && r != nil {
			if again, err := decodeResumeState(encoded(r)); err != nil || !reflect.DeepEqual(again, r) {
				t.Errorf("round trip of %+v gave %+v, %v", r, again, err)
			}
		}
	})
}

// New messages must not overtake the last resend while its record is being read (4.6.0-1).
func TestNoCreditDuringLastResend(t *testing.T) {
	wiretest.InBothVersions(t, testNoCreditDuringLastResend)
}

func testNoCreditDuringLastResend(t *testing.T, version byte) {
	r := newRigFor(t, version, Limits{})
	p := r.durable("a", 10)
	p.subscribe(wire.Filter{Name: "t", QoS: 1})
	m := r.consumer("a", "t")
	m.wait(t, "credit is given", func() bool { return m.credit == 10 })
	s := r.session("a")
	s.records = map[int64]kernel.Record{0: rec("t", "old", "mq.qos", "1")}
	m.deliver(t, 0, false, s.records[0])
	p.wantPublish("old", 1, 1, false)

	s.onRead = func(m *fakeConsumer) {
		m.subscriber.conn.replenish() // as the writer does after CONNACK
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.credit != 0 {
			t.Errorf("credit before the last resend: got %d, want 0", m.credit)
		}
	}

	p = r.durable("a", 10)
	p.wantPublish("old", 1, 1, true)
	m = r.consumer("a", "t")
	m.wait(t, "credit is given after the resend", func() bool { return m.credit > 0 })
}
