package mqtt

import (
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// convertWill converts the will of a CONNECT, if any. The kernel publishes it when the
// connection ends without a normal DISCONNECT, after the will delay or at session expiry,
// whichever comes first, unless the session resumes before then (3.1.2.5, 3.1.3.2.2). The
// will survives the loss of the node.
func (c *conn) convertWill(m *wire.Will) (*kernel.Will, error) {
	if m == nil {
		return nil, nil
	}

	if strings.HasPrefix(m.Topic, kernel.DelayedPrefix) {
		return nil, newError(wire.TopicNameInvalid, "the topic of a will cannot begin with $delayed/; use the Will Delay Interval")
	}

	w := &kernel.Will{Topic: m.Topic, Delay: time.Duration(m.Delay) * time.Second, Retain: m.Retain}
	in := inbound{will: true, now: c.in.now}
	in.begin(m.Payload, m.QoS)
	if m.Retain {
		in.add(kernel.HeaderRetain, value1)
	}

	p := m.Properties()
	if err := in.properties(&p, c.identity.Name()); err != nil {
		return nil, err
	}

	in.finish(m.Topic)
	w.Record, w.Expiry = in.rec, in.expiry
	return w, nil
}
