package mqtt

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// startCluster starts three nodes that admit anonymous clients.
func startCluster(t *testing.T, args ...string) *harness.Cluster {
	t.Helper()
	c := harness.StartCluster(t, harness.ClusterConfig{Nodes: 3, Guest: true, Args: args})
	must(t, c.WaitHealthy(harness.Timeout))
	return c
}

// pump publishes until over is closed and returns the count. Every publish must be
// acked.
func pump(p *peer, qos byte, topic string, over <-chan struct{}, progress *atomic.Int64) int {
	const window = 20
	waits := map[uint16]bool{}
	done := 0
	n := 0
	for {
		stop := false
		select {
		case <-over:
			stop = true
		default:
		}

		for !stop && len(waits) < window {
			id := uint16(n%60000 + 1)
			p.Send(packet(p.Version, qos, id, topic, fmt.Sprint(n)))
			waits[id] = true
			n++
		}

		if len(waits) == 0 {
			return done
		}
		first, body := p.Next()
		switch first >> 4 {
		case wire.Puback, wire.Pubrec, wire.Pubcomp:
		default:
			p.T.Errorf("QoS %d, version %d: packet %d (% x) after %d of %d", qos, p.Version, first>>4, body, done, n)
			return done
		}

		id, code, err := wire.ParseAck(first>>4, p.Version, body)
		if err != nil || code >= wire.UnspecifiedError {
			p.T.Errorf("QoS %d: %d is answered 0x%02x, %v", qos, id, code, err)
		}

		if first>>4 == wire.Pubrec {
			p.Send(wire.AppendAck(nil, wire.Pubrel, p.Version, id, wire.Success))
			continue
		}

		delete(waits, id)
		done++
		progress.Add(1)
	}
}

// drainer acks messages until it has received want distinct ones.
func drainer(p *peer, want <-chan int) {
	seen := map[string]int{}
	missing := -1
	most := -1
	for missing < 0 || len(seen) < missing {
		if missing < 0 {
			select {
			case missing = <-want:
				continue
			default:
			}
		}

		first, body, err := p.ReadPacketWithin(50 * time.Millisecond)
		if errors.Is(err, os.ErrDeadlineExceeded) {
			continue
		}
		if err != nil {
			p.T.Errorf("after %d messages: %v", len(seen), err)
			return
		}
		switch first >> 4 {
		case wire.Publish:
			var m wire.Message
			if err := m.Parse(p.Version, first, body); err != nil {
				p.T.Error(err)
				return
			}
			payload := string(m.Payload)
			seen[payload]++
			if seen[payload] > 1 && (m.QoS == 2 || !m.Dup) {
				p.T.Errorf("%s with QoS %d came %d times", payload, m.QoS, seen[payload])
			}
			var n int
			if _, err := fmt.Sscan(payload, &n); err == nil && seen[payload] == 1 {
				if n < most {
					p.T.Errorf("out of order: message %d after %d", n, most)
				}
				most = max(most, n)
			}
			if m.QoS == 1 {
				p.Puback(m, wire.Success)
			} else if m.QoS == 2 {
				p.Send(wire.AppendAck(nil, wire.Pubrec, p.Version, m.ID, wire.Success))
			}
		case wire.Pubrel:
			id, _, _ := wire.ParseAck(wire.Pubrel, p.Version, body)
			p.Send(wire.AppendAck(nil, wire.Pubcomp, p.Version, id, wire.Success))
		default:
			p.T.Errorf("packet %d (% x) after %d messages", first>>4, body, len(seen))
			return
		}
	}
}

// Twenty leader transfers under load cause no disconnect, failed publish, reordering or
// QoS 2 duplicate.
func TestLeaderTransferFailsNoMQTTPublish(t *testing.T) {
	nodes := startCluster(t).Nodes
	over := make(chan struct{})
	var progress atomic.Int64
	var publishing, consuming sync.WaitGroup
	for _, version := range []byte{wire.V311, wire.V5} {
		for qos := byte(1); qos <= 2; qos++ {
			topic := fmt.Sprintf("t/%d/%d", version, qos)
			want := make(chan int, 2)
			for _, kept := range []uint32{0, 600} {
				req := wiretest.ConnectRequest{
					Version:       version,
					ClientID:      fmt.Sprintf("c%d%d%d", version, qos, kept),
					Clean:         kept == 0,
					SessionExpiry: kept,
				}

				filter := topic
				if kept == 0 {
					filter = "$share/g/" + topic
				}
				c := open(t, nodes[qos].Addresses, req)
				c.Subscribe(wire.Filter{Name: filter, QoS: qos})
				consuming.Go(func() { drainer(c, want) })
			}

			p := open(t, nodes[version%3].Addresses, wiretest.ConnectRequest{
				Version:       version,
				ClientID:      fmt.Sprintf("p%d%d", version, qos),
				Clean:         qos == 1,
				SessionExpiry: 600,
			})

			publishing.Go(func() {
				n := pump(p, qos, topic, over, &progress)
				t.Logf("version %d, QoS %d: %d messages", version, qos, n)
				want <- n
				want <- n
			})
		}
	}

	for i := range 20 {
		tick := time.NewTicker(time.Millisecond)
		for limit, n := time.Now().Add(harness.Timeout), progress.Load()+400; progress.Load() < n; <-tick.C {
			if time.Now().After(limit) {
				t.Error("nothing is confirmed any more")
				break
			}
		}

		tick.Stop()
		// On a busy machine, the cluster refuses a leader whose disk is slow for the moment.
		wait.NoError(t, "the transfer of the home group", nodes[(i+1)%3].Lead)
	}

	close(over)
	publishing.Wait()
	consuming.Wait()
}

// Without a quorum, clients stay connected and pings are answered. After 30 seconds all are
// disconnected, and their requests are not answered.
func TestMQTTWithoutLeader(t *testing.T) {
	nodes := startCluster(t, "--connections-handshake-timeout=1s").Nodes
	at := nodes[0].Addresses
	setQuorum := func(ready bool) {
		t.Helper()
		for _, n := range nodes[1:] {
			if ready {
				must(t, n.Continue())
			} else {
				must(t, n.Pause())
			}
		}
		wait.Equal(t, fmt.Sprint("readiness is ", ready), ready, func() bool {
			return (nodes[0].Get("/health/ready", nil) == nil)
		})
	}

	wantUnanswered := func(req wiretest.ConnectRequest) {
		p := wiretest.Dial(t, at.MQTT, req.Version)
		p.Send(req.Append(nil))
		p.WantEnd(0)
	}

	c := open(t, at, v5("c"))
	other := open(t, at, v5("o"))
	old := open(t, at, clean(wire.V311))
	oldest := open(t, at, clean(wire.V311))
	sub := open(t, at, v5("s"))
	sub.Subscribe(wire.Filter{Name: "t", QoS: 1})
	setQuorum(false)
	for _, p := range []*peer{c, sub, old} {
		p.Ping()
	}
	c.Send(packet(wire.V5, 1, 1, "t", "waits"))
	c.Ping() // although it is held up
	oldest.Send(packet(wire.V311, 0, 0, "u", "waits too"))

	wantUnanswered(v5("new"))
	wantUnanswered(clean(wire.V311))

	setQuorum(true)
	if id, code, _ := wire.ParseAck(wire.Puback, wire.V5, c.Want(wire.Puback)); id != 1 || code != 0 {
		t.Errorf("PUBACK %d 0x%02x, want ID 1 and success", id, code)
	}
	sub.WantMessages(true, "waits")

	c.Ping()
	setQuorum(false)
	// Connections learn of the lost lease just after the health check does, and a SUBSCRIBE that
	// precedes that has an unknown outcome. This refusal takes the handshake timeout.
	wantUnanswered(v5("new"))

	old.Send(packet(wire.V311, 1, 1, "t", "refused"))
	const dropped = 4000 // more than the broker reads ahead
	for range dropped {
		oldest.Send(packet(wire.V311, 0, 0, "u", "dropped"))
	}
	other.Send((&wiretest.SubscribeRequest{ID: 7, Filters: []wire.Filter{{Name: "x", QoS: 1}}}).Append(nil, wire.V5))
	c.Send(packet(wire.V5, 1, 2, "t", "refused"))
	<-time.After(20 * time.Second)
	c.Ping()
	old.Ping()

	for _, p := range []*peer{c, other, sub} {
		p.WantEnd(0)
	}
	old.WantEnd(0)
	oldest.WantEnd(0)

	setQuorum(true)
	sub = open(t, at, v5("s"))
	sub.Subscribe(wire.Filter{Name: "t", QoS: 1})
	open(t, at, v5("c")).Publish("t", "again")
	sub.WantMessages(true, "again")
	if got := at.Discards(t)["publish_failed"]; got != dropped {
		t.Errorf("discarded publishes: got %d, want the %d with QoS 0", got, dropped)
	}
}
