package mqtt

import (
	"errors"
	"net"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// leaderWaitTimeout is how long a request, and everything behind it, waits for a
	// leader. After the timeout, QoS 0 publishes are discarded until there is a leader again, and other
	// requests close the connection.
	// The kernel waits as long for the leader of a data group.
	leaderWaitTimeout = 30 * time.Second
	// leaderPoll is the retry interval while waiting.
	leaderPoll = 20 * time.Millisecond
	// maxReadAhead is how many bytes are read ahead while waiting, to find pings.
	maxReadAhead = 32 << 10
)

// onAlarm is the kernel's callback for a change of alarms.
func (c *conn) onAlarm() {
	c.alarms.Lock()
	c.noLeader.Store(c.client.Alarms().Leader.On) // the lock keeps a stale snapshot from overwriting a newer one
	c.alarms.Unlock()
	if !c.resourceAlarm() {
		c.wakeBlocked()
	}
}

// send publishes the record in c.in, whose packet has size bytes. It waits while there is no leader, and with QoS 1 or
// 2 also during an alarm. Without a leader it handles only pings from the client; for an alarm, see blocked.go.
func (c *conn) send(topic string, m *wire.Message, size int, token uint64) (matched int, err error) {
	if c.endedBlocked { // this publish must not overtake the one that was blocked
		return 0, errBehindBlocked
	}
	if matched, err = c.try(topic, m, token); err == nil {
		c.waitTimedOut = false
		return matched, nil
	}
	if !isRetriable(err) || !c.mayWait(m.QoS) {
		return matched, err
	}

	c.flush()
	if !c.reader.Oversized() {
		c.in.clone() // the read buffer is reused while waiting
	}
	limit := time.NewTimer(c.publishWait(m.QoS))
	defer limit.Stop()
	defer c.restartKeepAlive()
	held := c.server.inbound.Charge(c.client.Account())
	defer held.Set(0)

	for isRetriable(err) && c.mayWait(m.QoS) {
		if m.QoS > 0 && c.resourceAlarm() {
			if !c.awaitAlarmEnd(size, held) {
				break
			}
			limit.Reset(leaderWaitTimeout)
		} else if !c.pause(limit.C) {
			break
		}
		matched, err = c.try(topic, m, token)
	}
	return matched, err
}

// publishWait returns how long a publish may wait for a leader. With QoS 0, the wait ends shortly before a long outage
// closes the connection, so that the publishes behind it are still read and counted as discarded.
func (c *conn) publishWait(qos byte) time.Duration {
	outage := c.client.Alarms().Leader.Since
	if qos > 0 || outage.IsZero() {
		return leaderWaitTimeout
	}
	return leaderWaitTimeout - drainTime - time.Since(outage)
}

// isRetriable reports whether a publish was refused without effect and may succeed
// shortly. CodeUnavailable comes from a data group without a leader.
func isRetriable(err error) bool {
	code := kernel.CodeOf(err)
	return err != nil && (code == kernel.CodePressure || code == kernel.CodeUnavailable)
}

// try calls submit unless the node has no lease.
func (c *conn) try(topic string, m *wire.Message, token uint64) (matched int, err error) {
	if c.noLeader.Load() {
		return 0, errNoLeader
	}
	return c.submit(topic, m, token)
}

// mayWait reports whether a refused publish should wait.
func (c *conn) mayWait(qos byte) bool {
	if c.resourceAlarm() {
		return qos > 0
	}
	return !c.waitTimedOut
}

// pause waits for one poll interval. It returns false on timeout or
// when the connection closes. Pings are answered meanwhile and the keep alive is
// suspended.
func (c *conn) pause(over <-chan time.Time) bool {
	select {
	case <-over:
		c.waitTimedOut = true
		return false
	case <-c.ctx.Done():
		return false
	default:
	}

	if c.reader.Oversized() { // reading would release the memory of the waiting packet
		c.answerUnreadPing()
	} else if c.reader.Buffered() < maxReadAhead {
		return c.answerPings()
	}

	poll := time.NewTimer(leaderPoll)
	defer poll.Stop()

	select {
	case <-poll.C:
	case <-c.ctx.Done():
	}
	return true
}

// answerPings reads for one poll interval and answers the pings in the input. It returns
// false if the connection is closed.
func (c *conn) answerPings() bool {
	if c.net.SetReadDeadline(time.Now().Add(leaderPoll)) != nil || c.ended.Load() || c.stopped.Load() {
		return false // see checkOpen
	}
	_, err := c.reader.Fill()
	if errors.Is(err, wire.ErrBufferFull) {
		c.answerUnreadPing()
		return wakeup.Sleep(c.ctx, leaderPoll)
	}

	c.answerBufferedPings()
	ne, ok := errors.AsType[net.Error](err)
	return err == nil || (ok && ne.Timeout())
}

// answerBufferedPings answers the pings in the read buffer, and removes them from it.
func (c *conn) answerBufferedPings() {
	isPing := func(first byte, body []byte) bool { return first == wire.Pingreq<<4 && len(body) == 0 }
	for range c.reader.Pull(isPing) {
		if c.tap.On() {
			c.trace(packettrace.In, c.version, wire.Pingreq<<4, nil)
		}
		c.out.pingresp()
	}
}

// restartKeepAlive restarts the keep alive timer after a wait.
func (c *conn) restartKeepAlive() {
	c.alive, c.renewed = true, time.Time{}
	_ = c.net.SetReadDeadline(time.Time{}) // the next read reports a failure
}

// awaitLeader waits up to leaderWaitTimeout for a leader and reports whether there is one.
func (c *conn) awaitLeader() bool {
	if !c.noLeader.Load() {
		return true
	}
	limit := time.NewTimer(leaderWaitTimeout)
	defer limit.Stop()
	defer c.restartKeepAlive()
	for c.noLeader.Load() {
		if !c.pause(limit.C) {
			return false
		}
	}
	return true
}

// errNoLeader is the result of requests while there is no leader.
var errNoLeader = publish.ErrNoLease

// Lost implements kernel.Holder. The next leader may deliver these records again, so their unsent copies are dropped.
func (sub *subscriber) Lost(records []kernel.RecordID) {
	lost := recordSet(records)
	s := &sub.conn.out
	s.mu.Lock()
	defer s.unlock()
	s.dropUnsent(sub.is, lost)
}

func recordSet(records []kernel.RecordID) map[kernel.RecordID]bool {
	set := make(map[kernel.RecordID]bool, len(records))
	for _, r := range records {
		set[r] = true
	}
	return set
}

// dropUnsent drops the queued and held deliveries of the records in lost. It considers only the subscribers for which
// owns returns true.
func (s *sender) dropUnsent(owns func(*subscriber) bool, lost map[kernel.RecordID]bool) {
	isLost := func(p *queued) bool {
		return owns(p.subscriber) && lost[kernel.RecordID{Partition: p.partition, Offset: p.offset}]
	}
	s.win.dropQueued(isLost)
	s.dropHeld(func(p *heldPublish) bool { return isLost(&p.queued) })
	s.sendBound()
	s.dequeueLocked(kernel.Millis()) // no acknowledgement will come for the freed slots
}

var _ kernel.Holder = (*subscriber)(nil)
