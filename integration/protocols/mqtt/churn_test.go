package mqtt

import (
	"errors"
	"math/rand/v2"
	"net"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// Shared subscribers and a persistent session lose no messages when their connections
// drop repeatedly. The session receives them in order.
func TestClientsCutOffLoseNothing(t *testing.T) {
	slow.Skip(t)
	wiretest.InBothVersions(t, testClientsCutOffLoseNothing)
}

func testClientsCutOffLoseNothing(t *testing.T, version byte) {
	const total = 3000
	topic := name("t")
	share, session := "$share/churn/"+topic, persistent(version, name("churn"))
	holder := open(t, shared, persistent(version, name("holder"))) // keeps the group while members come and go
	holder.Subscribe(wire.Filter{Name: share, QoS: 1})
	open(t, shared, session).Subscribe(wire.Filter{Name: topic, QoS: 1})

	// The test gives up when no new message has been acknowledged for so long.
	const patience = 2 * harness.Timeout
	var late atomic.Bool
	stall := time.AfterFunc(patience, func() { late.Store(true) })
	defer stall.Stop()
	defer late.Store(true)

	var mu sync.Mutex
	acked := map[string]map[int]bool{"share": {}, "session": {}}
	note := func(kind string, payload []byte) {
		n, err := strconv.Atoi(string(payload))
		if err != nil {
			t.Error(err)
		}

		mu.Lock()
		defer mu.Unlock()
		if !acked[kind][n] {
			acked[kind][n] = true
			stall.Reset(patience)
		}
	}

	all := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(acked["share"]) == total && len(acked["session"]) == total
	}
	over := func() bool { return late.Load() || all() }

	var clients sync.WaitGroup
	for i := range 4 {
		kind, req := "share", func() wiretest.ConnectRequest { return clean(version) }
		if i == 3 {
			kind, req = "session", func() wiretest.ConnectRequest { return session }
		}
		clients.Go(func() {
			for seed := uint64(i); !over(); seed += 4 {
				life(t, req(), share, kind, rand.New(rand.NewPCG(seed, 0)), note, over)
			}
		})
	}

	clients.Go(func() {
		for m := range poll(holder, over) {
			note("share", m.Payload)
			holder.Puback(m, wire.Success)
		}
	})

	pub := open(t, shared, clean(version))
	for n := range total {
		if code := pub.Publish(topic, strconv.Itoa(n)); code != 0 {
			t.Fatalf("PUBACK 0x%02x, want success", code)
		}
	}

	clients.Wait()
	if !all() {
		t.Errorf("acknowledged: share %d, session %d of %d", len(acked["share"]), len(acked["session"]), total)
	}
}

// life is one connection: some messages, some of them acknowledged, then cut. Its time counts from the first
// message. Otherwise, on a slow machine, the client would give up each connection before its CONNACK, and be
// refused for too many takeovers.
func life(
	t *testing.T,
	req wiretest.ConnectRequest,
	share, kind string,
	rnd *rand.Rand,
	note func(string, []byte),
	over func() bool,
) {
	c, err := net.Dial("tcp", shared.MQTT)
	if err != nil {
		t.Error(err)
		return
	}
	defer c.Close()

	p := &peer{wiretest.NewClient(t, c, req.Version)}
	p.Send(req.Append(nil))
	if kind == "share" {
		sub := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: share, QoS: 1}}}
		p.Send(sub.Append(nil, req.Version))
	}

	reads, lifetime := rnd.IntN(300), time.Duration(50+rnd.IntN(100))*time.Millisecond
	var firstAt time.Time
	cut := func() bool {
		reads--
		expired := !firstAt.IsZero() && time.Since(firstAt) > lifetime
		return reads < 0 || expired || over()
	}

	last := -1
	for m := range poll(p, cut) {
		if firstAt.IsZero() {
			firstAt = time.Now()
		}

		n, err := strconv.Atoi(string(m.Payload))
		if err != nil {
			t.Error(err)
			return
		}
		if kind == "session" && n <= last {
			t.Errorf("out of order: message %d after %d", n, last)
		}

		last = n
		if kind == "session" || rnd.IntN(3) > 0 {
			note(kind, m.Payload)
			p.Puback(m, wire.Success)
		}
	}
}

// poll yields the messages that come until done.
func poll(p *peer, done func() bool) func(yield func(wire.Message) bool) {
	return func(yield func(wire.Message) bool) {
		for !done() {
			first, body, err := p.ReadPacketWithin(20 * time.Millisecond)
			if errors.Is(err, os.ErrDeadlineExceeded) {
				continue
			}
			if _, malformed := errors.AsType[*wire.Error](err); malformed {
				p.T.Error(err)
			}

			if err != nil {
				return
			}
			if first>>4 != wire.Publish {
				continue
			}
			var m wire.Message
			if err := m.Parse(p.Version, first, body); err != nil {
				p.T.Error(err)
				return
			}

			if !yield(m) {
				return
			}
		}
	}
}
