package mqtt

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// Publication is an MQTT 5 PUBLISH that a shovel exchanges with another broker.
type Publication struct {
	Topic   string
	QoS     byte
	Retain  bool
	Payload []byte
	// Properties is the encoded property section, with its length (MQTT 5 section 2.2.2).
	Properties []byte
}

// NewPublication converts a record read from topic to what a subscriber receives. It aliases v.
func NewPublication(v *kernel.View, topic string) Publication {
	var m message
	m.fromView(v, topic, true)
	if m.expiryAt >= 0 {
		patchExpiry(m.props[m.expiryAt:], m.expires, kernel.Millis())
	}
	section := append(binary.AppendUvarint(nil, uint64(len(m.props))), m.props...)
	return Publication{Topic: string(m.topic), QoS: m.qos, Retain: m.retain, Payload: m.payload, Properties: section}
}

// Record converts p, whose QoS is at most 2, to a record that aliases it.
func (p *Publication) Record() (*kernel.Record, error) {
	properties, _, err := wire.CutProperties(wire.Publish, p.Properties)
	if err != nil {
		return nil, err
	}

	properties.AcceptAnyString()

	in := &inbound{now: kernel.Millis()}
	in.begin(p.Payload, p.QoS)
	if p.Retain {
		in.add(kernel.HeaderRetain, value1)
	}
	if err := in.properties(&properties, ""); err != nil {
		return nil, err
	}
	in.finish(p.Topic)
	return &in.rec, nil
}
