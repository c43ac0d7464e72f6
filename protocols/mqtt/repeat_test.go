package mqtt

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// TestResentPublishIsNotRefused: it had been stored, and got 0x97 as nobody served. The next message
// under its identifier was confirmed, and not stored.
func TestResentPublishIsNotRefused(t *testing.T) {
	r := newRig(t, Limits{})
	req := v5("a")
	req.SessionExpiry = 100
	p, _ := r.connect(req)
	p.send(publishPacket(wire.V5, 2, 7, "t", "x"))
	p.wantAck(wire.Pubrec, 7, wire.Success) // say that it is lost
	p, _ = r.connect(req)
	p.quiet()
	r.node.mu.Lock()
	r.node.alarms.Leader.On, r.node.alarms.Memory.On = true, true // the second: at once
	told := r.node.last.alarmed
	r.node.mu.Unlock()
	told()
	p.send(publishPacket(wire.V5, 2, 8, "t", "y"))
	p.wantAck(wire.Pubrec, 8, wire.QuotaExceeded)
	p.send(dup(publishPacket(wire.V5, 2, 7, "t", "x")))
	p.wantEnd(wire.UnspecifiedError)
}

// TestResentPublishDuringAnAlarm: what the broker itself refuses is no repeat. The client stays, and
// goes on to consume.
func TestResentPublishDuringAnAlarm(t *testing.T) {
	r := newRig(t, Limits{})
	r.node.alarms.Disk.On = true
	r.node.onPublish = func(published) (int, error) { return 0, &kernel.Error{Code: kernel.CodePressure} }
	p, _ := r.connect(v5("a"))
	p.send(dup(publishPacket(wire.V5, 2, 7, "t", "x")))
	p.wantAck(wire.Pubrec, 7, wire.QuotaExceeded)
	p.quiet()
}

// TestEchoes: repeats on one connection have the answer of the first, leave its identifier in use,
// and get none behind its PUBCOMP.
func TestEchoes(t *testing.T) {
	var a acks
	a.init(10)
	add := func(id uint16, want bool) uint64 {
		t.Helper()
		token, echo := a.add(&wire.Message{QoS: 2, ID: id})
		if a.submitted.Store(token); echo != want {
			t.Fatalf("publish %d: echo is %v", token, echo)
		}
		return token
	}
	answers := func(want ...wire.Code) {
		t.Helper()
		var got []wire.Code
		for e := a.due(); e != nil; e = a.due() {
			if !a.outdated(e) {
				got = append(got, e.code)
			}
			a.drop()
		}
		if !slices.Equal(got, want) {
			t.Fatalf("answers %v, want %v", got, want)
		}
	}
	refused, _ := add(7, false), add(7, true)
	answers()
	a.complete(refused, errNobody, false)
	answers(wire.QuotaExceeded, wire.QuotaExceeded)

	a.complete(add(7, false), nil, false)
	answers(wire.Success)
	slow, _ := add(8, false), add(7, true)
	if got := a.unreleased(); !slices.Equal(got, []uint16{7}) {
		t.Errorf("the next host is told of %v", got)
	}
	a.completed([]uint16{7})
	next := add(7, false)
	a.complete(slow, nil, false)
	answers(wire.Success)
	a.complete(next, nil, false)
	answers(wire.Success)

	a.complete(add(9, false), nil, false)
	a.release(9) // before its PUBREC
	answers(wire.Success)
	add(9, false)
	a.completed([]uint16{9}) // of the one before
	add(9, true)
	a.release(7)
	add(7, false) // before its PUBCOMP
}
