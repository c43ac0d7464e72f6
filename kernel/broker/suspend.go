package broker

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/session"
)

// relinkTime is how long a session waits for a client whose connection may have
// outlasted the broker that it was linked to.
const relinkTime = 10 * time.Second

// epochBits are those of an attachment's number within a leadership.
const epochBits = 40

// nextEpoch numbers an attachment: above all of this leadership so far, and of those
// before.
func (b *Broker) nextEpoch() uint64 { return b.Epoch()<<epochBits | b.node.epochs.Add(1) }

// Suspend is Detach for a client that goes on with another host, with the same Epoch:
// no will is published and nothing is discarded, as if the broker had ended. If the
// client does not come back to this one, or another host, within relinkTime, it is
// Detach as agreed. Idempotent.
func (h *Session) Suspend() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.suspend()
}

// Suspend suspends the sessions of a connection whose client goes on with another link.
// One that is being attached now is suspended by Close.
func (c *Conn) Suspend() {
	c.mu.Lock()
	c.goesOn = true
	c.mu.Unlock()
	for _, s := range c.sessions() {
		s.Suspend()
	}
}

// release ends, with its connection, what has been attached by it.
func (h *Session) release(goesOn bool) {
	if goesOn {
		h.Suspend()
		return
	}
	h.detachAsAgreed()
}

func (h *Session) suspend() {
	if !h.letGo() {
		return
	}
	h.s.adrift = true
	close(h.released)
	h.s.wake(h.conn.b.reattachWait, h.s.strand)
}

// strand is what becomes of a session whose client has not come back.
func (e *sessionEntry) strand(context.Context) {
	e.adrift = false
	if e.will != nil && e.will.Delay <= 0 {
		e.giveUp()
	}
	e.leaveWill(nil, e.expiry)
	e.detached(e.expiry)
}

// giveUp fences the last attachment before its will is published: should its node only hang, the
// client would stay connected after others were told that it has gone, and they would be told twice.
func (e *sessionEntry) giveUp() {
	if !e.durable || e.epoch == 0 {
		return // the session ends, or has: see Broker.ended
	}
	b := e.t.b
	e.epoch++
	ctx, cancel := b.changeContext()
	defer cancel()
	if err := b.durable.Put(ctx, []placement.KV{e.fence(e.epoch)}); err != nil && b.ctx.Err() == nil {
		b.log.Warn().Err(err).Str("session", e.id).Msg("that a connection is given up could not be written down")
	}
}

// fence is the record by which no attachment before that epoch goes on.
func (e *sessionEntry) fence(epoch uint64) placement.KV {
	return placement.KV{Key: session.EpochKey(e.t.name, e.id), Value: session.AppendEpoch(nil, epoch)}
}

// attachments are the epochs that a facade has seen.
type attachments struct {
	first   uint64   // those above it has given out
	earlier sync.Map // of facades before, that have gone on here: no more than there were connections
}

func (a *attachments) note(epoch uint64) {
	if epoch < a.first {
		a.earlier.Store(epoch, true)
	}
}

func (a *attachments) seen(epoch uint64) bool {
	_, ok := a.earlier.Load(epoch)
	return ok || epoch > a.first
}

// ended reports whether the session of an attachment that finds none has ended, and its fence with
// it. Only one that is not kept, and comes from the facade before, is rightly missing.
func (b *Broker) ended(a *Attaching) bool {
	return a.Epoch != 0 && (a.Expiry > 0 || b.attachments.seen(a.Epoch))
}

// there reports whether a connection finds something in the session. epoch is that
// of one that goes on, 0 = it is another one: for that one a session that is not kept
// has ended. The session is locked.
func (e *sessionEntry) there(epoch uint64) bool {
	if e.fresh || e.void || e.orphan || !e.durable && epoch == 0 {
		return false
	}
	return e.expiresAt.IsZero() || e.t.b.now().Before(e.expiresAt)
}

// due is the time after a wait, rounded up to the milliseconds in which it is written down: the
// next facade is not to act before it.
func (b *Broker) due(wait time.Duration) time.Time {
	at := b.now().Add(wait)
	return at.Add((time.Millisecond - time.Duration(at.Nanosecond())%time.Millisecond) % time.Millisecond) // Truncate would drop the monotonic clock
}
