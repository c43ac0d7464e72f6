package consume

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// inboxConsumer counts the traffic of the consumer of an MQTT session's inbox. It is kept smaller than a Consumer,
// because every connected persistent session has an inboxConsumer.
type inboxConsumer struct {
	datagroup.Consumer
	receiver countingReceiver
}

// Credit implements datagroup.Consumer.
func (c *inboxConsumer) Credit(n int) { c.receiver.pacer.credit(n) }

// Settle implements datagroup.Consumer.
func (c *inboxConsumer) Settle(o kernel.Outcome, partition int32, first, last int64) {
	countSettled(c.receiver.counters, o, first, last)
	c.Consumer.Settle(o, partition, first, last)
}

// AcceptQoS2 implements datagroup.Consumer.
func (c *inboxConsumer) AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	c.receiver.counters.Settled.Add(1)
	c.Consumer.AcceptQoS2(id, partition, offset)
}

// RejectQoS2 implements datagroup.Consumer.
func (c *inboxConsumer) RejectQoS2(id kernel.QoS2ID, partition int32, offset int64) {
	c.receiver.counters.Settled.Add(1)
	c.Consumer.RejectQoS2(id, partition, offset)
}
