package laws

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire/wiretest"
)

// A will is a message that waits for the end of an MQTT connection.
type will struct {
	message *message
	client  *mqttClient
	sockets *sockets
}

// drawWill connects a device with a will, or ends such a connection. A restart of its node ends it too.
func drawWill(g *generator) {
	id := g.some("will")
	if !g.has([]string{id}) || g.oneIn(3) {
		id = g.name("will")
		p := publication{
			node:     g.IntN(3),
			user:     "device",
			protocol: pick(g, mqtt5, mqtt3),
			manner:   asWill,
			to:       address{mqttExchange, pick(g, slices.Concat(sensorKeys, commandKeys)...)},
			qos:      pick[byte](g, 1, 2),
		}

		delay := uint32(g.IntN(2))
		g.add(step{
			command: p.command(id),
			needs:   p.needs(),
			act:     func(r *run, _ *step) outcome { return r.connectWithWill(p, id, delay) },
			effect:  creates(id),
		})

		if g.oneIn(2) {
			return
		}
	}

	how := pick(g, closeConnection, dropSocket, dropSocket)
	g.add(step{
		command: "# the client with " + id + " " + string(how),
		needs:   []string{id},
		act: func(r *run, _ *step) outcome {
			r.endWill(id, how)
			return outcome{answer: accepted}
		},
		effect: func(in *installation) { in.forget(id) },
	})
}

// connectWithWill opens a connection. With a delay, which is in seconds, its session is persistent.
func (r *run) connectWithWill(p publication, id string, delay uint32) outcome {
	l := login{at: r.node(p.node).Addresses, user: p.user, protocol: p.protocol}
	req := hello(l, "")
	if delay > 0 {
		req = hello(l, "holder-"+id)
	}
	req.Will = &wire.Will{Topic: p.to.key, Payload: []byte(id), QoS: p.qos, Delay: delay}
	req.Will.RawProperties = (&message{publication: p, id: id}).properties().toMQTT()

	w := will{sockets: newSockets(r.ctx)}
	var err error
	w.client, err = dialMQTT(w.sockets, l, req)
	if err != nil {
		w.sockets.drop()
		return outcome{refused, err}
	}

	// Until the test ends the connection, it does not know whether a restart has.
	w.message = &message{
		publication: p,
		id:          id,
		during:      since(r.now),
		connected:   r.now,
		sent:        time.Now(),
		order:       since(r.journal.tick()),
	}

	w.message.answer = unknown
	r.journal.record(w.message)
	r.wills[id] = w
	return outcome{answer: accepted}
}

// endWill ends the connection of a will, and records whether the broker must publish the will or must not.
func (r *run) endWill(id string, how departure) {
	w := r.wills[id]
	delete(r.wills, id)
	defer w.sockets.drop()

	ended := *w.message
	ended.answer = accepted
	if w.client.isConnected() {
		ended.during.from = r.now
		if how == closeConnection {
			ended.answer = unknown
			if w.client.disconnect(wire.Success) == nil {
				ended.answer = withdrawn
			}
		}
	}
	r.journal.replace(w.message, &ended)
}

func (r *run) endWills() {
	for id := range r.wills {
		r.endWill(id, dropSocket)
	}
}

func (c *mqttClient) isConnected() bool {
	if c.send(wiretest.AppendPingreq(nil)) != nil {
		return false
	}
	first, _, err := c.ReadPacket()
	return err == nil && first>>4 == wire.Pingresp
}
