package mqtt

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// withInbox runs a test with a persistent session "a" that has subscribed to "t" as number 1.
func withInbox(t *testing.T, version byte, receiveMaximum uint16, test func(*testing.T, *rig, *peer, *fakeConsumer)) {
	synctest.Test(t, func(t *testing.T) {
		r := newRigFor(t, version, Limits{})
		r.node.inboxes = true
		p := r.durable("a", receiveMaximum)
		p.subscribe(wire.Filter{Name: "t", QoS: 2})
		synctest.Wait()
		test(t, r, p, r.session("a").inbox)
	})
}

// deliverTo delivers one record from an inbox, with its offset as the payload. It reports false
// if there is no credit.
func (m *fakeConsumer) deliverTo(t testing.TB, number int32, offset int64, qos string) bool {
	m.mu.Lock()
	granted := m.credit > 0
	if granted {
		m.credit--
	}
	m.mu.Unlock()
	if granted {
		view := viewOf(t, rec("t", fmt.Sprint(offset), "mq.qos", qos))
		m.inbox.Deliver([]kernel.Delivery{{Record: view, Partition: number, Offset: offset}})
	}
	return granted
}

func (p *peer) wantPayloads(want ...string) {
	p.t.Helper()
	for _, payload := range want {
		if m := p.wantMessage(); string(m.Payload) != payload {
			p.t.Fatalf("got message %q, want %q", m.Payload, payload)
		}
	}
	p.send(wiretest.AppendPingreq(nil))
	p.want(wire.Pingresp)
}

func TestLookAheadIsBoundedAndCanceled(t *testing.T) {
	wiretest.InBothVersions(t, testLookAheadIsBoundedAndCanceled)
}

func testLookAheadIsBoundedAndCanceled(t *testing.T, version byte) {
	withInbox(t, version, 2, func(t *testing.T, _ *rig, p *peer, m *fakeConsumer) {
		m.deliverTo(t, 1, 0, "1")
		m.deliverTo(t, 1, 1, "1")
		if m.deliverTo(t, 1, 2, "1") {
			t.Fatal("the connection read ahead before the window had stalled")
		}

		time.Sleep(2 * stallTime)
		n := int64(2)
		for n < 10*lookAhead && m.deliverTo(t, 1, n, "1") {
			n++
		}
		if n != 2+lookAhead {
			t.Errorf("the connection took %d deliveries, want %d", n, 2+lookAhead)
		}
		p.wantPayloads("0", "1")

		_ = p.c.Close()
		m.wait(t, "the unsent deliveries are canceled", func() bool { return m.cancels == lookAhead && m.credit == 0 })
	})
}

func TestLowerQoSWaitsForQoS2Commit(t *testing.T) {
	wiretest.InBothVersions(t, testLowerQoSWaitsForQoS2Commit)
}

func testLowerQoSWaitsForQoS2Commit(t *testing.T, version byte) {
	withInbox(t, version, 10, func(t *testing.T, _ *rig, p *peer, m *fakeConsumer) {
		for i, qos := range []string{"2", "1", "0"} {
			m.deliverTo(t, 1, int64(i), qos)
		}
		p.wantPayloads()
		m.inbox.Bound([]uint16{1}, nil)
		p.wantPayloads("0", "1", "2")
	})
}

func TestDeliveryDuringSubscribeFollowsSuback(t *testing.T) {
	wiretest.InBothVersions(t, testDeliveryDuringSubscribeFollowsSuback)
}

func testDeliveryDuringSubscribeFollowsSuback(t *testing.T, version byte) {
	withInbox(t, version, 10, func(t *testing.T, r *rig, p *peer, m *fakeConsumer) {
		r.node.onSubscribe = func() {
			m.deliverTo(t, 2, 0, "1")
			m.deliverTo(t, 1, 1, "1")
		}
		p.subscribe(wire.Filter{Name: "#", QoS: 1})
		p.wantPayloads("0", "1")
	})
}

func TestDeniedSubscriptionDoesNotBlockInbox(t *testing.T) {
	wiretest.InBothVersions(t, testDeniedSubscriptionDoesNotBlockInbox)
}

func testDeniedSubscriptionDoesNotBlockInbox(t *testing.T, version byte) {
	withInbox(t, version, 1, func(t *testing.T, r *rig, p *peer, _ *fakeConsumer) {
		p.subscribe(wire.Filter{Name: "u", QoS: 1})
		_ = p.c.Close()
		synctest.Wait()
		r.node.denied = "t"
		p = r.durable("a", 1)
		synctest.Wait()
		m := r.session("a").inbox
		for i := range int64(maxWithheld + 5) {
			m.deliverTo(t, 1, i, "1")
		}
		m.deliverTo(t, 2, 9999, "1")

		p.wantPayloads("9999")
		if len(m.settled) != 5 || slices.ContainsFunc(m.settled, func(s settlement) bool { return !s.reject }) {
			t.Errorf("got %d settlements, want 5 rejections", len(m.settled))
		}

		r.node.denied = ""
		p.subscribe(wire.Filter{Name: "t", QoS: 1})
		m.wait(t, "the withheld deliveries are returned", func() bool { return m.cancels == maxWithheld })
	})
}

func TestPipelinedSubscribesShareOneCall(t *testing.T) {
	wiretest.InBothVersions(t, testPipelinedSubscribesShareOneCall)
}

func testPipelinedSubscribesShareOneCall(t *testing.T, version byte) {
	withInbox(t, version, 10, func(t *testing.T, r *rig, p *peer, _ *fakeConsumer) {
		var b []byte
		for i := range uint16(50) {
			b = (&wiretest.SubscribeRequest{ID: i + 1, Filters: []wire.Filter{{Name: fmt.Sprint("f", i)}}}).Append(b, version)
		}
		for i := range uint16(50) {
			b = (&wiretest.UnsubscribeRequest{ID: i + 1, Filters: []string{fmt.Sprint("f", i)}}).Append(b, version)
		}
		p.send((&wiretest.UnsubscribeRequest{ID: 99, Filters: []string{"a/#/b"}}).Append(b, version))
		for _, pt := range []byte{wire.Suback, wire.Unsuback} {
			for i := range uint16(50) {
				if id, _, err := wiretest.ParseSuback(pt, version, p.want(pt)); err != nil || id != i+1 {
					t.Fatalf("got the answer to packet %d (%v), want %d", id, err, i+1)
				}
			}
		}

		p.wantEnd(wire.TopicFilterInvalid)
		if calls := r.session("a").calls; calls != 3 {
			t.Errorf("got %d calls of the session, want 3", calls)
		}
	})
}
