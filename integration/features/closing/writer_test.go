package closing

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// An MQTT subscriber with a clean session has no queue that would keep a message. What it gets in a publisher's burst waits
// in its connection's buffer until the burst ends, and its writer may stop meanwhile. This table has a row for each version
// and QoS of such a subscriber, and a column for each reason for which a writer stops.

const (
	// writerIdleTime is how long the writer of a busy connection runs without output.
	writerIdleTime = 400 * time.Millisecond
	// A cell has several subscribers, which get their last messages at times around writerIdleTime, probeStep apart.
	subscribersOfACell = 40
	probeStep          = 2 * time.Millisecond
	// busyWrites make a connection busy.
	busyWrites = 8
)

// burstCell is a publisher with its subscribers, each of which has a topic of its own.
type burstCell struct {
	t           *testing.T
	node        harness.Addresses
	version     byte
	qos         byte
	name        string
	publisher   *wiretest.Client
	subscribers []*wiretest.Client
	fillers     int
}

func TestStoppingWriterLosesNoMessageOfABurst(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	node := harness.Start(t)

	for column, run := range map[string]func(*burstCell){
		"the writer becomes idle": (*burstCell).idleDuringBursts,
		"a protocol error":        func(c *burstCell) { c.endDuringBurst(c.makeMistake) },
		"a takeover":              func(c *burstCell) { c.endDuringBurst(func(i int) { c.connect(i) }) },
	} {
		t.Run(column, func(t *testing.T) {
			wiretest.InBothVersions(t, func(t *testing.T, version byte) {
				for qos := range byte(2) {
					run(newBurstCell(t, node.Addresses, version, qos))
				}
			})
		})
	}
}

func newBurstCell(t *testing.T, node harness.Addresses, version, qos byte) *burstCell {
	c := &burstCell{t: t, node: node, version: version, qos: qos, name: harness.Name("burst")}
	c.publisher = wiretest.Open(t, node.MQTT, wiretest.ConnectRequest{Version: version, ClientID: c.name, Clean: true})
	for i := range subscribersOfACell {
		s := c.connect(i)
		s.Subscribe(wire.Filter{Name: c.topic(i), QoS: qos})
		c.subscribers = append(c.subscribers, s)
	}
	return c
}

func (c *burstCell) topic(subscriber int) string { return c.name + "/" + strconv.Itoa(subscriber) }

func (c *burstCell) connect(subscriber int) *wiretest.Client {
	return wiretest.Open(c.t, c.node.MQTT, wiretest.ConnectRequest{Version: c.version, ClientID: c.topic(subscriber), Clean: true})
}

func (c *burstCell) makeMistake(subscriber int) {
	c.subscribers[subscriber].Send([]byte{wire.Pingresp << 4, 0})
}

// messages returns a publish for each of the subscribers from first up to end.
func (c *burstCell) messages(first, end int, payload string) (packets []byte) {
	for i := first; i < end; i++ {
		frame := wire.Frame{Version: c.version, QoS: c.qos, ID: uint16(i + 1), Topic: []byte(c.topic(i)), Payload: []byte(payload)}
		packets, _, _ = frame.Append(packets)
	}
	return packets
}

// filler returns publishes that keep a burst open for some milliseconds, because each of their topics must be routed.
func (c *burstCell) filler() (packets []byte) {
	for range 2000 {
		c.fillers++
		frame := wire.Frame{Version: c.version, Topic: fmt.Appendf(nil, "none/%d", c.fillers)}
		packets, _, _ = frame.Append(packets)
	}
	return packets
}

// publish sends packets in one write, and waits until the broker has handled them.
func (c *burstCell) publish(packets []byte) {
	c.publisher.Send(wiretest.AppendPingreq(packets))
	for first := byte(0); first>>4 != wire.Pingresp; {
		first, _ = c.publisher.Next()
	}
}

// idleDuringBursts sends each subscriber a message in a long burst, at about the time at which its writer stops.
func (c *burstCell) idleDuringBursts() {
	c.publish(slices.Concat(c.filler(), c.filler(), c.filler(), c.filler())) // the broker's read buffer grows
	for range busyWrites {
		c.publish(c.messages(0, subscribersOfACell, "early"))
	}
	firstProbe := time.Now().Add(writerIdleTime - probeStep*subscribersOfACell/2)
	for _, s := range c.subscribers {
		s.WantMessages(c.qos > 0, slices.Repeat([]string{"early"}, busyWrites)...)
	}

	<-time.After(time.Until(firstProbe))
	for probed := 0; probed < subscribersOfACell; {
		due := min(int(time.Since(firstProbe)/probeStep)+1, subscribersOfACell)
		c.publish(slices.Concat(c.messages(probed, due, "probe"), c.filler()))
		probed = due
	}

	c.publish(c.messages(0, subscribersOfACell, "last"))
	for _, s := range c.subscribers {
		s.WantMessages(c.qos > 0, "probe", "last")
	}
}

// endDuringBurst ends the subscribers' connections while they get bursts. Each must get its messages without a gap, at
// least up to the last one that the broker had handled before the end.
func (c *burstCell) endDuringBurst(end func(subscriber int)) {
	const rounds = 10
	for round := range rounds {
		first, next := round*subscribersOfACell/rounds, (round+1)*subscribersOfACell/rounds
		c.publisher.Send(slices.Concat(c.messages(first, subscribersOfACell, strconv.Itoa(round)), c.filler()))
		for i := first; i < next; i++ {
			end(i)
		}
		c.publish(nil)
	}

	for i, s := range c.subscribers {
		got := 0
		for first, body, err := s.ReadPacket(); err == nil && first>>4 == wire.Publish; first, body, err = s.ReadPacket() {
			var m wire.Message
			harness.Must(c.t, m.Parse(c.version, first, body))
			if string(m.Payload) != strconv.Itoa(got) {
				c.t.Fatalf("subscriber %d: got the message %q, want %d", i, m.Payload, got)
			}
			got++
		}
		if want := i * rounds / subscribersOfACell; got < want {
			c.t.Errorf("subscriber %d: got %d messages, want at least %d", i, got, want)
		}
	}
}
