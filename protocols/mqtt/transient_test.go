package mqtt

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func live(
	t *testing.T,
	r *rig,
	id, filter string,
	origin kernel.ConnectionID,
	rc kernel.Record,
) (*kernel.TransientMessage, bool) {
	t.Helper()
	lm := &kernel.TransientMessage{Name: string(rc.Key), Record: &rc, Origin: origin}
	return lm, r.consumer(id, filter).subscriber.Offer(lm, 0)
}

func TestTransient(t *testing.T) {
	r := newRig(t, Limits{})
	p, _ := r.connect(v5("a"))

	p.send((&wiretest.SubscribeRequest{
		ID:         7,
		Identifier: 300,
		Filters: []wire.Filter{
			{Name: "x/#", QoS: 1}, {Name: "own", QoS: 0, Options: wire.OptionNoLocal}},
	}).Append(nil, wire.V5))

	p.want(wire.Suback)
	origin := r.node.lastID
	if _, ok := live(t, r, "a", "own", origin, rec("own", "mine", "mq.qos", "0")); !ok {
		t.Error("Offer refused the client's own message")
	}

	for i, qos := range []string{"0", "1"} {
		if _, ok := live(t, r, "a", "x/#", 99, rec("x/y", "p"+qos, "mq.qos", qos)); !ok {
			t.Error("Offer refused a message")
		}

		m := p.wantMessage()
		if string(m.Payload) != "p"+qos || m.QoS != byte(i) || string(m.Topic) != "x/y" {
			t.Errorf("unexpected message %+v", m)
		}

		m.Properties.Next()
		if m.Properties.ID != wire.PropSubscriptionIdentifier || m.Properties.Num != 300 {
			t.Errorf("identifier %d", m.Properties.Num)
		}
	}
}

// TestTransientSharedEncoding checks that subscribers share a message's encodings, each
// with its own packet ID.
func TestTransientSharedEncoding(t *testing.T) {
	r := newRig(t, Limits{})
	var peers []*peer
	for i := range 6 {
		req := v5(fmt.Sprint(i))
		if i%2 == 1 {
			req = v4(fmt.Sprint(i))
		}
		p, _ := r.connect(req)
		p.subscribe(wire.Filter{Name: "x", QoS: byte(i / 4)})
		peers = append(peers, p)
	}

	for range 3 {
		rc := rec("x", "hello", "mq.qos", "1", "k", "v", "mq.expires-at", fmt.Sprint(time.Now().UnixMilli()+5000))
		lm := &kernel.TransientMessage{Name: "x", Record: &rc}
		for i := range peers {
			if !r.consumer(fmt.Sprint(i), "x").subscriber.Offer(lm, 0) {
				t.Fatal("Offer refused a message")
			}
		}

		if sh := lm.Frame.(*frameCache); len(sh.encodings) != 4 {
			t.Errorf("unexpected number of encodings %d", len(sh.encodings))
		}
	}

	for n := range 3 {
		for i, p := range peers {
			m := p.wantMessage()
			if string(m.Payload) != "hello" || m.QoS != byte(i/4) || m.QoS == 1 && m.ID != uint16(n+1) {
				t.Errorf("unexpected message %+v", m)
			}
			if p.version == wire.V5 {
				var got []string
				for m.Properties.Next() {
					got = append(got, fmt.Sprintf("%d %d %s=%s",
						m.Properties.ID, m.Properties.Num, m.Properties.Data, m.Properties.Val))
				}
				if len(got) != 2 || got[0] != "38 0 k=v" || got[1] != "2 5 k=v" {
					t.Errorf("%q", got)
				}
			}
		}
	}
}

// TestTransientSlowSubscriber checks that a full buffer drops QoS 0 and refuses QoS 1
// messages, and that Writable fires when the client reads again.
func TestTransientSlowSubscriber(t *testing.T) {
	wiretest.InBothVersions(t, testTransientSlowSubscriber)
}

func testTransientSlowSubscriber(t *testing.T, version byte) {
	r := newRigFor(t, version, Limits{SubscriberBuffer: 1 << 16})
	p, _ := r.connect(r.request("a"))

	p.subscribe(wire.Filter{Name: "x", QoS: 1})
	big := string(make([]byte, 1<<10))
	taken := 0
	for range 1000 {
		if _, ok := live(t, r, "a", "x", 0, rec("x", big, "mq.qos", "0")); !ok {
			t.Fatal("Offer refused a QoS 0 message")
		}
	}

	dropped := r.node.counters.Discards.Count(kernel.DiscardSlowSubscriber)
	if dropped < 800 || dropped > 990 {
		t.Errorf("%d dropped", dropped)
	}

	for range 1000 - int(dropped) {
		p.wantMessage()
	}
	out := &r.consumer("a", "x").subscriber.conn.out
	for booked := false; !booked; runtime.Gosched() { // the writer may have just freed space
		out.mu.Lock()
		booked = out.backlog() == 0
		out.mu.Unlock()
	}

	for {
		if _, ok := live(t, r, "a", "x", 0, rec("x", big, "mq.qos", "1")); !ok {
			break
		}
		taken++
	}

	if taken < 50 || taken > 130 {
		t.Errorf("%d taken", taken)
	}

	space := r.consumer("a", "x").subscriber.Writable()
	select {
	case <-space:
		t.Error("Writable fired while the buffer was full")
	default:
	}

	for range taken {
		p.puback(p.wantMessage(), wire.Success)
	}
	<-space
	if _, ok := live(t, r, "a", "x", 0, rec("x", big, "mq.qos", "1")); !ok {
		t.Error("Offer refused a message after Writable fired")
	}
}
