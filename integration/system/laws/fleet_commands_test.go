package laws

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// Before a fleet sends its readings, a backend sends commands to persistent sessions that have subscribed under their own
// client IDs. Each session must get exactly the commands that match its filter, in order. A command must also take the
// short route: it must not be sent to a data group in which no session wants it.

// skippedMetric counts the messages that were sent to a data group in vain.
const skippedMetric = "trivium_mqtt_session_skipped_total"

// An addressee is a persistent session that gets commands.
type addressee struct {
	clientID  string
	filter    string
	node      int
	protocol  protocol
	isOffline bool // while the commands are published
	commands  []reading
}

func (a addressee) String() string {
	return fmt.Sprintf("%q subscribes to %s over %s at node %d; isOffline:%t", a.clientID, a.filter, a.protocol, a.node, a.isOffline)
}

// drawCommands returns a backend that sends two commands to each device, and the sessions that must get them.
func drawCommands(random *rand.Rand) (backend device, addressees []addressee) {
	layout := oneOf(random, "command/ID/run", "command/ID", "ID/command", "command/ID/for/ID")
	topicOf := func(id string) string { return strings.ReplaceAll(layout, "ID", id) }
	ids := []string{"$unit", "unit/1", "command"}
	for i := range 15 {
		ids = append(ids, fmt.Sprint("unit", i))
	}
	random.Shuffle(len(ids), func(i, j int) { ids[i], ids[j] = ids[j], ids[i] })

	backend = device{name: "backend", node: random.IntN(3), protocol: oneOf(random, mqtt3, mqtt5), window: drawBetween(random, 1, 100)}
	qos := oneOf[byte](random, 1, 2)
	for i, id := range slices.Repeat(ids, 2) {
		backend.readings = append(backend.readings, reading{device: backend.name, number: i, topic: topicOf(id), qos: qos})
	}

	add := func(clientID, filter string) {
		addressees = append(addressees, addressee{
			clientID:  clientID,
			filter:    filter,
			node:      random.IntN(3),
			protocol:  oneOf(random, mqtt3, mqtt5),
			isOffline: random.IntN(2) == 0,
			commands: slices.DeleteFunc(slices.Clone(backend.readings), func(m reading) bool {
				return !matchesCommand(filter, m.topic)
			}),
		})
	}
	for _, id := range ids {
		add(id, topicOf(id))
	}

	// Other sessions follow single devices, or all of them. Their IDs look like parts of a filter.
	add("#", topicOf("unit0"))
	add("+id", topicOf("unit1"))
	if random.IntN(2) == 0 {
		add("+", topicOf("+"))
	}
	return backend, addressees
}

// matchesCommand reports whether a filter without # matches a topic (MQTT 5, section 4.7).
func matchesCommand(filter, topic string) bool {
	if strings.HasPrefix(filter, "+") && strings.HasPrefix(topic, "$") {
		return false
	}
	return slices.EqualFunc(strings.Split(filter, "/"), strings.Split(topic, "/"), func(want, level string) bool {
		return want == "+" || want == level
	})
}

// sendCommands subscribes the addressees, publishes the backend's commands, and checks where they went.
func (r *fleetRun) sendCommands() error {
	s := r.newSockets(profile{})
	defer s.drop()

	clients := make([]*mqttClient, len(r.addressees))
	for i, a := range r.addressees {
		var err error
		if clients[i], err = a.subscribe(r, s); err != nil {
			return fmt.Errorf("%q: %w", a.clientID, err)
		}
	}

	if err := r.backend.publish(r); err != nil {
		return err
	}
	for i, a := range r.addressees {
		if err := a.receive(r, s, clients[i]); err != nil {
			return fmt.Errorf("%q: %w", a.clientID, err)
		}
	}
	return r.checkShortRoute()
}

func (a addressee) connect(r *fleetRun, s *sockets) (*mqttClient, error) {
	l := login{at: r.at(a.node), user: admin, protocol: a.protocol}
	return dialMQTT(s, l, hello(l, a.clientID))
}

// subscribe returns the connection of the addressee, which has ended if the addressee is offline.
func (a addressee) subscribe(r *fleetRun, s *sockets) (*mqttClient, error) {
	c, err := a.connect(r, s)
	if err != nil {
		return nil, err
	}

	request := wiretest.SubscribeRequest{ID: 1, Filters: []wire.Filter{{Name: a.filter, QoS: 1}}}
	if err := c.send(request.Append(nil, c.Version)); err != nil {
		return nil, err
	}
	_, body, err := c.readPacket(harness.Timeout)
	if err != nil {
		return nil, err
	}
	if _, codes, err := wiretest.ParseSuback(wire.Suback, c.Version, body); err != nil || !slices.Equal(codes, []byte{1}) {
		return nil, cmp.Or(err, fmt.Errorf("got the SUBACK codes %v, want QoS 1", codes))
	}

	if a.isOffline {
		return c, c.disconnect(wire.Success)
	}
	return c, nil
}

// receive checks that the addressee gets its commands, and no others before the last of them.
func (a addressee) receive(r *fleetRun, s *sockets, c *mqttClient) (err error) {
	if a.isOffline {
		if c, err = a.connect(r, s); err != nil {
			return err
		}
	}

	for _, want := range a.commands {
		first, body, err := c.readPacket(*patience)
		if err != nil {
			return broken(accounting, "a command does not arrive", "%v lacks %s to %s: %v", a, want.id(), want.topic, err)
		}

		var m wire.Message
		if err := m.Parse(c.Version, first, body); err != nil {
			return err
		}
		if string(m.Payload) != want.body() {
			return broken(accounting, "a command is out of place", "%v: got %s, want %s", a, m.Payload, want.body())
		}
		if err := c.acknowledge(wire.Puback, m.ID, wire.Success); err != nil {
			return err
		}
	}
	return nil
}

// checkShortRoute checks that no data group has got a command that none of its sessions wants.
func (r *fleetRun) checkShortRoute() error {
	for node := range r.nodes {
		page, err := r.at(node).API().Try("GET", "/metrics", nil)
		if err != nil {
			return err
		}
		if skipped, found := harness.SumSeries(page, skippedMetric); skipped > 0 || !found {
			return broken(noInterference, "commands go to the data groups of other devices",
				"%s of node %d = %v (found: %t), want 0", skippedMetric, node, skipped, found)
		}
	}
	return nil
}
