package mqtt

import (
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// unfinishedBytes is the memory of a quiet connection that cannot become idle, because it has sent a
// part of a packet: the reader's stack, state and smallest buffer.
const unfinishedBytes = 16 << 10

// alarmPatience is how long a client with unacknowledged deliveries waits for memory during an alarm.
const alarmPatience = 2 * time.Second

var errAcksBlocked = newError(wire.ServerBusy,
	"the node has no memory for a large publish during an alarm, and cannot read the acknowledgements behind it")

// inputCharges is what a connection's reader has charged to its tenant.
type inputCharges struct {
	reservation *account.Reservation // for a packet that exceeds the buffer; nil without one
	readAhead   int                  // bytes
	unfinished  bool                 // unfinishedBytes is charged
}

// input is a conn seen as the memory manager of its reader, after the login. It implements wire.Memory and
// account.Sender.
type input conn

// ReadAhead implements wire.Memory.
func (in *input) ReadAhead(n int) bool {
	more := n - in.charges.readAhead
	if more == 0 {
		return true
	}

	buffer := in.server.inbound.ReadAhead(in.client.Account())
	if more < 0 {
		buffer.Add(more)
	} else if !buffer.TryAdd(more) {
		return false
	}
	in.charges.readAhead = n
	return true
}

// Allocate implements wire.Memory. The time that it waits does not count against the keep alive.
// Acknowledgements cannot be read meanwhile, and may be what ends an alarm, so a client that owes some is then closed.
func (in *input) Allocate(size, n int) error {
	c := (*conn)(in)
	if c.charges.reservation == nil {
		if err := c.awaitBacklog(size); err != nil {
			return err
		}
		c.charges.reservation = in.reserve()
	}

	r := c.charges.reservation
	if r.Allocate(size, n) {
		return nil
	}

	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	outsideAlarm := time.Now()
	for !r.Allocate(size, n) {
		if !c.resourceAlarm() || !c.out.awaitsAcks() {
			outsideAlarm = time.Now()
		} else if time.Since(outsideAlarm) >= alarmPatience {
			c.warnLimit(errAcksBlocked.Error(), "the connection is closed")
			c.endBlocked(errAcksBlocked)
			return errEnded
		}

		select {
		case <-r.Ready():
		case <-ping.C:
			c.answerUnreadPing()
		case <-c.ctx.Done():
			return errEnded
		}
	}

	c.restartKeepAlive()
	return c.arm()
}

// reserve returns a reservation for the packet that is being read. Only a PUBLISH may have to wait for the end of an alarm.
func (in *input) reserve() *account.Reservation {
	if first, _ := in.reader.First(); first>>4 == wire.Publish {
		return in.server.inbound.Reserve(in.client.Account(), in)
	}
	return in.server.inbound.ReserveRequest(in.client.Account(), in)
}

// awaitBacklog leaves a large packet of size bytes in the socket while too many of the tenant's large packets are
// waiting to be written to the log. The wait does not count against the keep alive.
func (c *conn) awaitBacklog(size int) error {
	if size <= account.LargeMessage {
		return nil
	}

	turn := c.server.inbound.Backlog(c.client.Account()).Turn()
	if turn == nil {
		return nil
	}

	ping := time.NewTicker(pingInterval)
	defer ping.Stop()
	for {
		select {
		case <-turn:
			c.restartKeepAlive()
			return c.arm()
		case <-ping.C:
			c.answerUnreadPing()
		case <-c.ctx.Done():
			return errEnded
		}
	}
}

// StillWaiting implements publish.Waiter. The time that a publish waits does not count against the keep alive. If the
// connection has ended, the publish gives up, so that it is not stored after those of the client's next connection.
func (in *input) StillWaiting() error {
	c := (*conn)(in)
	c.answerUnreadPing()
	c.restartKeepAlive()
	return c.checkOpen()
}

// Free implements wire.Memory.
func (in *input) Free() {
	in.charges.reservation.Release()
	in.charges.reservation = nil
}

// Awaited implements account.Sender.
func (in *input) Awaited() bool { return in.reading.Load() }

// Evict implements account.Sender.
func (in *input) Evict() { (*conn)(in).endTooSlow(account.ErrSlowHolder) }

// endTooSlow closes the connection of a client that holds memory without making progress.
func (c *conn) endTooSlow(reason error) {
	c.end(wire.QuotaExceeded, reason.Error(), newError(wire.QuotaExceeded, reason.Error()))
}

// setUnfinished charges or releases unfinishedBytes.
func (c *conn) setUnfinished(unfinished bool) {
	if unfinished == c.charges.unfinished {
		return
	}

	c.charges.unfinished = unfinished
	if unfinished {
		c.client.Account().Add(account.Buffers, unfinishedBytes)
	} else {
		c.client.Account().Add(account.Buffers, -unfinishedBytes)
	}
}
