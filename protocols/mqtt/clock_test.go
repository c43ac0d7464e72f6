package mqtt

import (
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// TestExpiryUsesProcessClock sets the system clock an hour ahead of the clock used for
// expiry. A message must be delivered and resent with its remaining time, and must not
// expire.
func TestExpiryUsesProcessClock(t *testing.T) {
	kernel.SetClusterTime(kernel.ClusterTime{Time: time.Now().Add(-time.Hour), At: time.Now()})
	t.Cleanup(func() { kernel.SetClusterTime(kernel.ClusterTime{}) })
	r := newRig(t, Limits{})

	p := r.durable("a", 10)
	p.subscribe(wire.Filter{Name: "t", QoS: 2})
	m, s := r.consumer("a", "t"), r.session("a")
	m.wait(t, "credit is given", func() bool { return m.credit > 0 })
	expires := strconv.FormatInt(kernel.Millis()+600_000, 10)
	s.records = map[int64]kernel.Record{
		0: rec("t", "0", "mq.qos", "1", kernel.HeaderExpiresAt, expires),
		1: rec("t", "1", "mq.qos", "2", kernel.HeaderExpiresAt, expires),
	}

	left := func(p *peer, id uint16, dup bool) {
		t.Helper()
		msg := p.wantMessage()
		if msg.ID != id || msg.Dup != dup {
			t.Fatalf("%+v, want id %d, dup %v", msg, id, dup)
		}

		msg.Properties.Next()
		if msg.Properties.ID != wire.PropMessageExpiry || msg.Properties.Num < 500 || msg.Properties.Num > 600 {
			t.Errorf("message %d has %d s left", id, msg.Properties.Num)
		}
	}

	m.deliver(t, 0, false, s.records[0])
	left(p, 1, false)
	m.deliver(t, 1, false, s.records[1])
	m.commit(t, 1)
	left(p, 2, false)
	s.qos2s = []session.Delivery{{
		QoS2Delivery: kernel.QoS2Delivery{QoS2ID: kernel.QoS2ID{PacketID: 2, Count: 2}, Offset: 1},
		Filter:       "t",
	}}

	_ = p.c.Close()
	<-s.detached
	p = r.durable("a", 10)
	left(p, 1, true)
	left(p, 2, true)
}
