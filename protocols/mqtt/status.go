package mqtt

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// A status is a message that a connection retains on the topic of its retained will, such as "online". An alarm discards
// QoS 0 publishes but only postpones wills, which would leave a device that has reconnected "offline". So a connection
// holds its last QoS 0 status until the alarm ends. Unlike a blocked publish, a held status delays nothing behind it.

const (
	// heldStatusBytes is the estimated memory of a held status beyond its packet.
	heldStatusBytes = 512
	// smallStatus is the packet size up to which a status is held even beyond the budget. That is enough for a device's
	// state in JSON, and adds little to the memory of its connection.
	smallStatus = 2048
)

var errStatusObsolete = kernel.NewError(kernel.CodePressure, "the status was replaced or its connection ended during an alarm")

type heldStatus struct {
	in    inbound
	bytes int // reserved in Server.blocked
}

// holdStatus reports whether it has taken the status in c.in, whose packet has size bytes. In either case that status
// replaces the held one.
func (c *conn) holdStatus(qos byte, size int) bool {
	c.releaseStatus(errStatusObsolete)
	c.statusPending = c.resourceAlarm()
	if qos > 0 || !c.statusPending {
		return false
	}

	bytes := heldStatusBytes + size
	if size <= smallStatus {
		c.server.blocked.charge(c.identity.Tenant, bytes)
	} else if !c.server.blocked.reserve(c.identity.Tenant, bytes) {
		return false
	}

	c.in.clone()
	c.status.Store(&heldStatus{c.in, bytes})
	c.in = inbound{now: c.in.now}
	return true
}

// dropsWill reports whether the end of the connection discards its will. A DISCONNECT does not if the status before it
// was lost to an alarm, because only the will can then replace the connection's earlier "online".
func (c *conn) dropsWill() bool {
	statusIsStale := c.statusPublished && c.statusPending
	return c.cleanDisconnect && !statusIsStale
}

// statusIsDue reports whether a held status can be published. Like checkOpen, it must follow a change of the read deadline.
func (c *conn) statusIsDue() bool {
	return c.status.Load() != nil && !c.client.Alarms().Any()
}

// publishStatus publishes the held status, unless another alarm has begun.
func (c *conn) publishStatus() {
	c.in = c.status.Load().in
	_, err := c.submit(c.retainedWill, &wire.Message{Retain: true}, noToken)
	c.in = inbound{now: kernel.Millis()}

	if err == nil || !c.client.Alarms().Any() {
		c.releaseStatus(err)
	}
}

// releaseStatus frees the held status, if there is one, and counts it as discarded unless err is nil.
func (c *conn) releaseStatus(err error) {
	held := c.status.Swap(nil)
	if held == nil {
		return
	}

	c.server.blocked.release(c.identity.Tenant, held.bytes)
	if err != nil {
		c.discardPublish(c.retainedWill, err)
	}
}
