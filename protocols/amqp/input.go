package amqp

import (
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

// alarmPatience is how long a connection with deliveries waits for memory during an alarm.
const alarmPatience = 10 * time.Second

// incompleteBodies is the memory of the message bodies that a connection is receiving. Its channels may
// interleave their frames, so they share one reservation: a channel that waited for another would never
// let that one finish. It implements account.Sender.
type incompleteBodies struct {
	conn        *conn
	reservation *account.Reservation // nil before connection.open
	announced   int                  // bytes
	allocated   int
	reading     atomic.Bool
}

// grow waits until a body's buffer may grow to n bytes. The connection is not read meanwhile, but it
// delivers, confirms and publishes what it holds. ok is false if the body is no longer wanted.
func (in *incompleteBodies) grow(ct *content, n int) (ok bool, err error) {
	c := in.conn
	if ct.allocated == 0 {
		in.announced += ct.size
	}
	in.allocated += n - ct.allocated
	ct.allocated = n

	// Waiting cannot free the memory of bodies that only this client can complete.
	if limit := max(c.srv.cfg.InTotal, 2*c.srv.cfg.MaxMessage); in.announced > limit {
		return false, exceptionf(wire.ResourceError, "incomplete messages on this connection exceed the limit of %d bytes", limit)
	}

	var inAlarm time.Duration
	for !in.reservation.Allocate(in.announced, in.allocated) {
		c.flush()
		select {
		case <-in.reservation.Ready():
		case <-c.blocked.wake:
		case <-time.After(time.Second):
			inAlarm += time.Second
		}

		c.rec.Now = kernel.Millis()
		if c.blocked.interrupted.Load() {
			if err := c.handleInterrupt(); err != nil {
				return false, err
			}
		}
		if c.closing.Load() || c.writeFailed.Load() || ct.state != contentBody {
			return false, nil
		}

		if !c.acksMayClearAlarm() {
			inAlarm = 0
		} else if inAlarm >= alarmPatience {
			return false, c.blockedBufferFull()
		}
	}
	return true, nil
}

// free releases the memory of a body.
func (in *incompleteBodies) free(ct *content) {
	if ct.allocated == 0 {
		return
	}

	in.announced -= ct.size
	in.allocated -= ct.allocated
	ct.allocated = 0
	if in.announced == 0 {
		in.reservation.Release()
	} else {
		in.reservation.Allocate(in.announced, in.allocated)
	}
}

// Awaited implements account.Sender. The connection is also not read while its client leaves replies unread.
func (in *incompleteBodies) Awaited() bool { return in.reading.Load() || in.conn.out.watch.Slow() }

// Evict implements account.Sender.
func (in *incompleteBodies) Evict() {
	in.conn.logSlowHolder()
	in.conn.force(exceptionf(wire.ResourceError, "%v", account.ErrSlowHolder))
}

func (c *conn) logSlowHolder() {
	c.log.Warn().Err(account.ErrSlowHolder).Stringer("peer", c.nc.RemoteAddr()).Str("user", c.user).Msg("AMQP client is too slow; closing the connection")
}

// chargeReadBuffer charges the tenant for a frame buffer of size bytes, as far as a connection's own
// charge does not cover it.
func (c *conn) chargeReadBuffer(size int) {
	const covered = 4 << 10
	if n := max(size-covered, 0); n != c.readBufferCharge && c.account != nil {
		c.account.Add(account.Connections, int64(n-c.readBufferCharge))
		c.readBufferCharge = n
	}
}
