package mqtt

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// TestLostRecordsAreNotSent checks records that went to other consumers at a leader change.
func TestLostRecordsAreNotSent(t *testing.T) {
	wiretest.InBothVersions(t, testLostRecordsAreNotSent)
}

func testLostRecordsAreNotSent(t *testing.T, version byte) {
	r := newRigFor(t, version, Limits{})
	p, _ := r.connect(wiretest.ConnectRequest{Version: version, ClientID: "c", SessionExpiry: 600})

	p.subscribe(wire.Filter{Name: "a", QoS: 1}, wire.Filter{Name: "b", QoS: 2})
	one, two := r.consumer("c", "a"), r.consumer("c", "b")
	for _, m := range []*fakeConsumer{one, two} {
		m.wait(t, "there is credit", func() bool { return m.credit > 2 })
	}
	one.deliver(t, 10, false, rec("a", "1", "mq.qos", "1"), rec("a", "2", "mq.qos", "1"))
	first := p.wantMessage()

	p.wantMessage()
	p.send(wire.AppendAck(nil, wire.Puback, version, first.ID, wire.Success))
	one.wait(t, "it is settled", func() bool { return len(one.settled) == 1 })
	two.deliver(t, 20, false, rec("b", "3", "mq.qos", "2"), rec("b", "4", "mq.qos", "2"))
	two.wait(t, "both are to be pinned", func() bool { return len(two.acts) == 2 })
	two.subscriber.Lost([]kernel.RecordID{{Offset: 20}})
	two.commit(t, 2)

	if m := p.wantMessage(); string(m.Payload) != "4" {
		t.Errorf("got %q", m.Payload)
	}
	p.quiet()
}

// TestDropQueued checks that only lost records leave the queue and that the counters stay
// correct.
func TestDropQueued(t *testing.T) {
	var w window
	w.init(1)
	s, other := &subscriber{qos: 1, consumer: &fakeConsumer{}}, &subscriber{qos: 1, consumer: &fakeConsumer{}}
	for i := range int64(6) {
		to := s
		if i%2 == 1 {
			to = other
		}
		w.enqueue(queued{frame: frame{bytes: make([]byte, 10)}, subscriber: to, qos: 1, offset: i})
	}

	if _, ok := w.dequeue(); !ok {
		t.Fatal("no delivery is queued")
	}

	w.dropQueued(func(p *queued) bool { return p.subscriber == s && p.offset < 4 })
	var left []int64
	for p, ok := w.dequeue(); ok; p, ok = w.dequeue() {
		left = append(left, p.offset)
	}
	if !slices.Equal(left, []int64{1, 3, 4, 5}) || w.queuedShared != 0 || w.durableBytes != 0 {
		t.Errorf("unexpected queue: offsets %d, %d durable deliveries, %d bytes", left, w.queuedShared, w.durableBytes)
	}
}

// TestEvictions checks that only lasting reasons are sent in a DISCONNECT.
func TestEvictions(t *testing.T) {
	wiretest.InBothVersions(t, testEvictions)
}

func testEvictions(t *testing.T, version byte) {
	for _, c := range []struct {
		reason error
		code   wire.Code
	}{
		{errors.New("shutdown"), wire.Success},
		{kernel.NewError(kernel.CodeUnknown, "the outcome of a publish is unknown"), wire.Success}, // no DISCONNECT
		{kernel.NewError(kernel.CodeAccessRefused, "no more"), wire.NotAuthorized},
		{kernel.NewError(kernel.CodeFenced, "closed by hand"), wire.AdministrativeAction},
	} {
		r := newRigFor(t, version, Limits{})
		p, _ := r.connect(r.request("c"))
		r.node.mu.Lock()
		end := r.node.last.end
		r.node.mu.Unlock()
		end(c.reason)
		p.wantEnd(c.code)
	}
}

// TestLeaderAlarmDelaysPublishes checks that a publish waits while the node has no lease,
// and that pings are answered.
func TestLeaderAlarmDelaysPublishes(t *testing.T) {
	wiretest.InBothVersions(t, testLeaderAlarmDelaysPublishes)
}

func testLeaderAlarmDelaysPublishes(t *testing.T, version byte) {
	r := newRigFor(t, version, Limits{})
	p, _ := r.connect(r.request("c"))

	batchAck := func(on bool) {
		r.node.mu.Lock()
		r.node.alarms.Leader.On = on
		connackSent := r.node.last.onAlarm
		r.node.mu.Unlock()
		connackSent()
	}

	batchAck(true)
	p.send(publishPacket(version, 1, 1, "t", "v"))
	p.quiet()
	if n := len(r.node.messages()); n != 0 {
		t.Errorf("got %d publishes during the alarm, want 0", n)
	}

	p.send(publishPacket(version, 1, 2, "t", "w"))
	p.quiet()
	batchAck(false)
	for want := uint16(1); want <= 2; want++ {
		if id, code, err := wire.ParseAck(wire.Puback, version, p.want(wire.Puback)); id != want ||
			code != wire.Success || err != nil {
			t.Errorf("PUBACK of %d: 0x%02x, %v", id, code, err)
		}
	}

	list := r.node.messages()
	if len(list) != 2 || string(list[0].rec.Value) != "v" ||
		string(list[0].rec.Key) != "t" || list[0].header(kernel.HeaderQoS) != "1" {
		t.Errorf("unexpected publishes %+v", list)
	}

	p.send(wire.AppendDisconnect(nil, version, wire.Success, ""))
	p.wantEnd(wire.Success)
}

// A node without a lease makes a publisher wait as long as a data group without a leader does.
func TestPublishWaitsForALeaseAsForALeader(t *testing.T) {
	wiretest.InBothVersions(t, testPublishWaitsForALeaseAsForALeader)
}

func testPublishWaitsForALeaseAsForALeader(t *testing.T, version byte) {
	synctest.Test(t, func(t *testing.T) {
		r := newRigFor(t, version, Limits{})
		p, _ := r.connect(r.request("c"))

		setAlarm := func(on bool) {
			r.node.mu.Lock()
			r.node.alarms.Leader.On = on
			r.node.mu.Unlock()
			r.node.last.onAlarm()
		}

		setAlarm(true)
		p.send(publishPacket(version, 1, 1, "t", "v"))
		time.Sleep(rpc.Timeout - time.Second)
		p.quiet()
		setAlarm(false)
		if _, code, err := wire.ParseAck(wire.Puback, version, p.want(wire.Puback)); code != wire.Success || err != nil {
			t.Errorf("PUBACK = 0x%02x, %v; want success", code, err)
		}
	})
}

// TestPublishesSurviveStepDown checks that a publish refused by a leader that is stepping
// down is retried and stored once. After leaderWaitTimeout it closes the connection, or with
// QoS 0 is discarded and counted.
func TestPublishesSurviveStepDown(t *testing.T) {
	wiretest.InBothVersions(t, testPublishesSurviveStepDown)
}

func testPublishesSurviveStepDown(t *testing.T, version byte) {
	for _, qos := range []byte{0, 1, 2} {
		synctest.Test(t, func(t *testing.T) {
			r := newRigFor(t, version, Limits{})
			var serves atomic.Bool
			r.node.onPublish = func(p published) (int, error) {
				if !serves.Load() {
					return 0, kernel.NewError(kernel.CodeUnavailable, "the data group does not lead here")
				}
				p.done.Completed(p.token, kernel.Result{})
				p.done.Flush()
				return 1, nil
			}

			p, _ := r.connect(r.request("c"))
			pt := []byte{0, wire.Puback, wire.Pubrec}[qos]
			recordPubrec := func(id uint16, code wire.Code) {
				t.Helper()
				if qos == 0 {
					time.Sleep(leaderWaitTimeout + time.Second)
					return
				}
				if got, reason, err := wire.ParseAck(pt, version, p.want(pt)); got != id || reason != code || err != nil {
					t.Errorf("QoS %d: %d was answered 0x%02x, %v", qos, got, reason, err)
				}
			}

			begin := time.Now()
			time.AfterFunc(leaderWaitTimeout-time.Second, func() { serves.Store(true) })
			p.send(publishPacket(version, qos, 1, "t", "v"))
			p.send(publishPacket(version, qos, 2, "t", "w"))
			for id := range uint16(2) {
				recordPubrec(id+1, wire.Success)
			}
			list := r.node.messages()

			if len(list) < 3 || string(list[len(list)-2].rec.Value) != "v" || string(list[len(list)-1].rec.Value) != "w" {
				t.Errorf("QoS %d: unexpected number of attempts %d", qos, len(list))
			}
			if took := time.Since(begin); qos > 0 && took < leaderWaitTimeout-time.Second {
				t.Errorf("QoS %d: answered after %v", qos, took)
			}

			serves.Store(false)
			begin = time.Now()
			p.send(publishPacket(version, qos, 3, "t", "x"))
			if qos == 0 {
				time.Sleep(leaderWaitTimeout + time.Second)
			} else {
				p.wantEnd(wire.UnspecifiedError)
			}
			if took := time.Since(begin); qos > 0 && (took < leaderWaitTimeout || took > leaderWaitTimeout+time.Second) {
				t.Errorf("QoS %d: refused after %v", qos, took)
			}
			if n := r.node.counters.Discards.Count(kernel.DiscardPublishFailed); n != map[byte]uint64{0: 1}[qos] {
				t.Errorf("QoS %d: unexpected discard count %d", qos, n)
			}

			if qos == 0 {
				p.send(wire.AppendDisconnect(nil, version, wire.Success, ""))
				p.wantEnd(wire.Success)
			}
		})
	}
}

// The session of a lost node's client is fenced although nobody has taken it over.
func TestFencedSessionIsNotReportedAsTakenOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Limits{})
		p := r.durable("a", 1)
		p.subscribe(wire.Filter{Name: "t", QoS: 1})

		r.consumer("a", "t").subscriber.Ended(kernel.NewError(kernel.CodeFenced, "the session has ended"))

		p.wantEnd(wire.Success)
	})
}
