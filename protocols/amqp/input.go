package amqp

import (
	"errors"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
	"github.com/trivium-mq/trivium/protocols/flow"
)

// limitInput sets the memory limits for held publishes and incomplete message bodies. It runs once the tenant is known,
// because the memory is charged to the tenant.
func (c *conn) limitInput() {
	cfg := &c.srv.cfg
	c.in.Reservation = c.srv.in.Reserve(c.account, c)
	c.gate.GateConfig = flow.GateConfig{
		Input:           c.in,
		Alarms:          c.client.alarms.Alarms,
		Memory:          c.srv.in.Charge(c.account),
		Limit:           cfg.BlockedBuffer,
		HoldsDeliveries: c.holdsDeliveries,
		Flush:           c.flush,
		IgnoreFailures:  c.client.IgnoreFailures,
	}
	c.bodies = flow.NewBodies(&c.gate, c.srv.in, cfg.MaxMessage)
}

// inputException converts the limit errors of flow.Gate and flow.Bodies to exceptions. It returns other errors
// unchanged.
func (c *conn) inputException(err error) error {
	switch {
	case errors.Is(err, flow.ErrAcksBlocked):
		return exceptionf(wire.ResourceError, "the node is low on %s and %v (limit %s, amqp.blocked_buffer)",
			c.gate.Alarms().Resources(), err, humanize.IBytes(uint64(c.gate.Limit)))
	case errors.Is(err, flow.ErrIncompleteLimit):
		return exceptionf(wire.ResourceError, "%v of %s", err, humanize.IBytes(uint64(c.bodies.Limit)))
	}
	return err
}

// Awaited implements account.Sender. It also reports true while the client is slow to read its output, because the
// server does not read from the connection during that time.
func (c *conn) Awaited() bool { return c.in.Awaited() || c.out.Slow() }

// Evict implements account.Sender.
func (c *conn) Evict() {
	c.logSlowHolder()
	c.force(exceptionf(wire.ResourceError, "%v", account.ErrSlowHolder))
}

func (c *conn) logSlowHolder() {
	c.log.Warn().Err(account.ErrSlowHolder).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.user).
		Msg("AMQP client is too slow; closing the connection")
}
