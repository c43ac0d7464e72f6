package mqtt

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// offerInBurst offers a message with QoS 0 on the topic x to the client a. burst may be nil.
func offerInBurst(t *testing.T, r *rig, burst *kernel.Burst, payload string) {
	t.Helper()
	record := rec("x", payload, "mq.qos", "0")
	if !r.consumer("a", "x").subscriber.Offer(&kernel.TransientMessage{Name: "x", Record: &record, Burst: burst}, 0) {
		t.Error("Offer refused a message")
	}
}

func (p *peer) wantOffered(want ...string) {
	p.t.Helper()
	for _, payload := range want {
		if got := p.wantMessage().Payload; string(got) != payload {
			p.t.Fatalf("got the message %q, want %q", got, payload)
		}
	}
}

// inSubscribedRig runs a test in both versions, with a client a that has subscribed to x.
func inSubscribedRig(t *testing.T, test func(*testing.T, *rig, *peer)) {
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		synctest.Test(t, func(t *testing.T) {
			r := newRigFor(t, version, Limits{})
			p, _ := r.connect(r.request("a"))
			p.subscribe(wire.Filter{Name: "x"})
			synctest.Wait()
			test(t, r, p)
		})
	})
}

func TestBurstReachesASubscriberInOneWrite(t *testing.T) {
	inSubscribedRig(t, func(t *testing.T, r *rig, p *peer) {
		var burst kernel.Burst
		for _, payload := range []string{"1", "2", "3"} {
			offerInBurst(t, r, &burst, payload)
			synctest.Wait() // a writer that was woken would take the message now
		}
		burst.End()

		p.wantOffered("1")
		if p.rd.Buffered() == 0 {
			t.Error("got the first message alone, want all in one write")
		}
		p.wantOffered("2", "3")
	})
}

func TestStoppingWriterKeepsTheOutputOfABurst(t *testing.T) {
	inSubscribedRig(t, func(t *testing.T, r *rig, p *peer) {
		for range busyAfter { // the writer then runs until it has been idle for idleAfter
			offerInBurst(t, r, nil, "early")
			p.wantOffered("early")
		}
		synctest.Wait()

		// The burst begins on a goroutine that does not wait, like a reader that is not scheduled for a while.
		var burst kernel.Burst
		go offerInBurst(t, r, &burst, "deferred")
		synctest.Wait()
		time.Sleep(3 * idleAfter)
		burst.End()
		offerInBurst(t, r, nil, "later")

		p.wantOffered("deferred", "later")
	})
}

func TestClosingConnectionSendsTheOutputOfABurst(t *testing.T) {
	inSubscribedRig(t, func(t *testing.T, r *rig, p *peer) {
		var burst kernel.Burst
		offerInBurst(t, r, &burst, "deferred")
		defer burst.End()

		p.send(wiretest.AppendPingreq(nil)[:1])
		p.send([]byte{1, 0}) // a PINGREQ with a body

		p.wantOffered("deferred")
		p.wantEnd(wire.MalformedPacket)
	})
}

func TestMessageDoesNotWaitForTheBurstOfAnotherPublisher(t *testing.T) {
	inSubscribedRig(t, func(t *testing.T, r *rig, p *peer) {
		var long, short kernel.Burst
		offerInBurst(t, r, &long, "1")
		offerInBurst(t, r, &short, "2")
		short.End()
		p.wantOffered("1", "2")
		synctest.Wait()

		offerInBurst(t, r, &long, "3")
		offerInBurst(t, r, nil, "4")
		p.wantOffered("3", "4")
		synctest.Wait()

		offerInBurst(t, r, &long, "5")
		long.End()
		p.wantOffered("5")
	})
}

// endCounter counts the ends of the bursts to which it is added.
type endCounter struct{ ends atomic.Int32 }

func (c *endCounter) BurstEnded(*kernel.Burst) { c.ends.Add(1) }

func TestReaderEndsItsBurstBeforeItWaits(t *testing.T) {
	publish := func(topic string) []byte { return publishPacket(wire.V311, 0, 0, topic, "x") }
	two := slices.Concat(publish("a"), publish("b"))
	subscribe := (&wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "x"}}}).Append(nil, wire.V311)

	for name, tc := range map[string]struct {
		input []byte
		ends  int32
	}{
		"a lone publish":                  {publish("a"), 0},
		"the end of the input":            {two, 1},
		"a part of a packet":              {slices.Concat(two, publish("c")[:3]), 1},
		"a request between the publishes": {slices.Concat(two, subscribe, two), 2},
		"a publish without a leader":      {slices.Concat(two, publish("refused"), two), 1},
		"a malformed packet":              {slices.Concat(two, []byte{0, 0}), 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRigFor(t, wire.V311, Limits{})
				var counter endCounter
				r.node.onPublish = func(p published) (int, error) {
					if p.topic == "refused" {
						return 0, kernel.NewError(kernel.CodeUnavailable, "no leader")
					}
					if p.burst != nil {
						p.burst.DeferOnce(&counter)
					}
					return 1, nil
				}
				p, _ := r.connect(r.request("a"))

				p.send(tc.input)
				synctest.Wait()

				if got := counter.ends.Load(); got != tc.ends {
					t.Errorf("got %d ends of a burst when the reader waits, want %d", got, tc.ends)
				}
			})
		})
	}
}

// TestPassedOnPacketEqualsTheEncodedOne gives each message to two subscribers of every form. One of them may get the
// publisher's own packet, and the other gets a packet that is encoded from the record.
func TestPassedOnPacketEqualsTheEncodedOne(t *testing.T) {
	const messages = 200 // most must wait for the window, in a queue that is long
	wiretest.InBothVersions(t, func(t *testing.T, version byte) {
		r := newRig(t, Limits{InFlight: 5, InFlight311: 5})
		var passed, encoded []*peer
		var toPassed, toEncoded []*subscriber
		for i := range 36 {
			id, form := fmt.Sprint("s", i), i/2
			p, _ := r.connect(wiretest.ConnectRequest{Version: []byte{wire.V311, wire.V5, wire.V5}[form%3], ClientID: id, Clean: true})
			request := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: "#", QoS: byte(form / 3 % 3)}}}
			if p.version == wire.V5 {
				request.Identifier = uint32(form % 3 / 2)
				request.Filters[0].Options = wire.OptionRetainAsPublished * byte(form/9)
			}
			p.send(request.Append(nil, p.version))
			p.want(wire.Suback)

			if to := r.consumer(id, "#").subscriber; i%2 == 0 {
				passed, toPassed = append(passed, p), append(toPassed, to)
			} else {
				encoded, toEncoded = append(encoded, p), append(toEncoded, to)
			}
		}

		r.node.onPublish = func(p published) (int, error) {
			for i := range toPassed {
				toPassed[i].Offer(p.message, 0)
				toEncoded[i].Offer(&kernel.TransientMessage{Name: p.topic, Record: p.message.Record}, 0)
			}
			p.done.Completed(p.token, kernel.Result{})
			return 1, nil
		}
		publisher, _ := r.connect(wiretest.ConnectRequest{Version: version, ClientID: "p", Clean: true})
		random := rand.New(rand.NewPCG(1, uint64(version)))
		for i := range uint16(messages) {
			f := wire.Frame{Version: version, QoS: byte(random.IntN(3)), Retain: random.IntN(4) == 0, ID: i + 1}
			f.Dup = f.QoS > 0 && random.IntN(8) == 0
			f.Topic = []byte(strings.Repeat("ü/", random.IntN(70)) + "t")
			f.Payload = bytes.Repeat([]byte{byte(i)}, random.IntN(300))
			if version == wire.V5 && random.IntN(8) == 0 {
				f.Properties = wire.AppendUser(nil, "k", "v")
			}
			packet, _, _ := f.Append(nil)
			publisher.send(packet)
		}
		publisher.send(wiretest.AppendPingreq(nil))
		for first := byte(0); first>>4 != wire.Pingresp; {
			first, _ = publisher.next()
		}

		for i := range passed {
			got, want := passed[i].receiveAll(messages), encoded[i].receiveAll(messages)
			if !slices.Equal(got, want) {
				t.Errorf("subscriber %d: got the packets %.500q, want %.500q", i, got, want)
			}
		}
	})
}

// receiveAll acknowledges n messages, and returns their packets in sorted order.
func (p *peer) receiveAll(n int) (packets []string) {
	p.t.Helper()
	for len(packets) < n {
		first, body := p.next()
		var m wire.Message
		switch {
		case first>>4 == wire.Pubrel:
			p.send(append([]byte{wire.Pubcomp << 4, 2}, body[:2]...))
			continue
		case first>>4 != wire.Publish || m.Parse(p.version, first, body) != nil:
			p.t.Fatalf("got the packet %#x % x, want a valid PUBLISH", first, body)
		case m.QoS > 0:
			p.send(wire.AppendAck(nil, wire.Puback+m.QoS-1, p.version, m.ID, wire.Success))
		}
		packets = append(packets, string(append(body, first)))
	}
	slices.Sort(packets)
	return packets
}
