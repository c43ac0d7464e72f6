package mqtt

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// setWill stores the will of a CONNECT in the session. The kernel publishes it when the
// connection ends without a normal DISCONNECT, after the will delay or at session expiry,
// whichever comes first, unless the session resumes before then (3.1.2.5, 3.1.3.2.2). The
// will of a persistent session survives a restart.
func (c *conn) setWill(m *wire.Will) error {
	if m == nil {
		return nil
	}
	w := &kernel.Will{Topic: m.Topic, Delay: time.Duration(m.Delay) * time.Second, Retain: m.Retain}
	if reservedTopic(w.Topic) {
		return kernel.Errorf(kernel.CodeAccessRefused, "topic", w.Topic, "the name is reserved")
	}
	in := inbound{will: true, now: c.in.now}
	in.begin(m.Payload, m.QoS)
	if m.Retain {
		in.add(kernel.HeaderRetain, value1)
	}
	p := m.Properties()
	if err := in.properties(&p, c.identity.User); err != nil {
		return err
	}
	in.finish(m.Topic)
	w.Record, w.Expiry = in.rec, in.expiry
	err := c.session.SetWill(c.ctx, w)
	if kernel.CodeOf(err) == kernel.CodeInvalidName {
		return newError(wire.TopicNameInvalid, reasonString(err))
	}
	return err
}

// discardWill deletes the will after a normal DISCONNECT. It must run before the session
// is detached.
func (c *conn) discardWill() {
	if !c.cleanDisconnect {
		return
	}
	if err := c.session.DropWill(); err != nil && kernel.CodeOf(err) != kernel.CodeFenced {
		c.server.log.Warn().Err(err).Str("client", c.clientID).Msg("failed to discard MQTT will; it may be published despite a normal disconnect")
	}
}
