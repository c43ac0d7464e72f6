package mqtt

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

func TestOnlyClientsThatPauseWaitForASharedSync(t *testing.T) {
	const ms, warmUp, counted = time.Millisecond, 10, 50
	for _, c := range []struct {
		name   string
		qos    byte
		sync   time.Duration
		pauses []time.Duration // before each publish, in turn
		want   int             // sporadic publishes
	}{
		{"five readings a second", 1, 12 * ms, []time.Duration{188 * ms}, counted},
		{"twenty readings a second", 1, 12 * ms, []time.Duration{38 * ms}, counted},
		{"readings at QoS 0", 0, 0, []time.Duration{200 * ms}, counted},
		{"irregular readings", 1, 12 * ms, []time.Duration{300 * ms, ms, 5 * ms, 100 * ms}, counted},
		{"sequential", 1, ms, []time.Duration{0}, 0},
		{"sequential on a slow disk", 1, 100 * ms, []time.Duration{0}, 0},
		{"sequential and sometimes late", 1, ms, []time.Duration{0, 0, 0, 0, 0, 0, 50 * ms}, 0},
		{"a stream at QoS 0", 0, 0, []time.Duration{ms}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, Limits{})
				pending := make(chan published, 1)
				r.node.onPublish = func(p published) (int, error) {
					pending <- p
					return 1, nil
				}
				client, _ := r.connect(wiretest.ConnectRequest{Version: wire.V311, ClientID: "client", Clean: true})

				got := 0
				for i := range warmUp + counted {
					<-time.After(c.pauses[i%len(c.pauses)])
					client.send(publishPacket(wire.V311, c.qos, 1, "t", "reading"))
					p := <-pending
					if p.sporadic && i >= warmUp {
						got++
					}

					<-time.After(c.sync)
					p.done.Completed(p.token, kernel.Result{})
					p.done.Flush()
					if c.qos > 0 {
						client.want(wire.Puback)
					}
				}

				if got != c.want {
					t.Errorf("got %d sporadic publishes of %d, want %d", got, counted, c.want)
				}
			})
		})
	}
}

func TestRoundTripIsNoPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := pace{roundTrip: 80 * time.Millisecond, measured: true}

		for range sequentialScore {
			p.record(nil, time.Now().Add(-p.roundTrip-time.Millisecond))
		}

		if p.score != sequentialScore {
			t.Errorf("got the score %d for a distant sequential client, want %d", p.score, sequentialScore)
		}
	})
}
