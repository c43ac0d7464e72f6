package broker

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/session"
)

// reattachTimeout is how long a session waits for a client that may still be connected
// to another node.
const reattachTimeout = 10 * time.Second

// epochBits is the number of epoch bits that count attachments within a term.
const epochBits = 40

// nextEpoch returns an attachment epoch above all earlier ones, in any term.
func (b *Broker) nextEpoch() uint64 { return b.Epoch()<<epochBits | b.node.epochs.Add(1) }

// Suspend detaches a client that will resume with the same Epoch at another leader. No
// will is published and nothing is discarded unless reattachTimeout passes first.
// Suspend is idempotent.
func (h *Session) Suspend() {
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	h.suspend()
}

// Suspend suspends the sessions of a connection whose client goes on with another link.
// One that is being attached now is suspended by Close.
func (c *Conn) Suspend() {
	c.mu.Lock()
	c.suspended = true
	c.mu.Unlock()
	for _, s := range c.sessions() {
		s.Suspend()
	}
}

// release detaches or suspends the session when its connection closes.
func (h *Session) release(resumes bool) {
	if resumes {
		h.Suspend()
		return
	}
	h.detachDefault()
}

func (h *Session) suspend() {
	if !h.endAttachment() {
		return
	}
	h.s.suspended = true
	close(h.released)
	h.s.wake(h.conn.b.reattachWait, h.s.reattachExpired)
}

// reattachExpired detaches a session whose client did not return.
func (e *sessionEntry) reattachExpired(context.Context) {
	e.suspended = false
	e.reportDisconnect(reasonNodeFailure)
	if e.will != nil && e.will.Delay <= 0 {
		e.fenceAttachment()
	}
	e.leaveWill(nil, e.expiry)
	e.detached(e.expiry)
}

// fenceAttachment fences the last attachment before its will is published. If the
// client's node only stalled, the client would otherwise stay connected after its will,
// and the will would be sent twice.
func (e *sessionEntry) fenceAttachment() {
	if !e.durable || e.epoch == 0 {
		return // the session ends, or has: see Broker.ended
	}
	b := e.t.b
	e.epoch++
	ctx, cancel := b.changeContext()
	defer cancel()
	if err := b.durable.Put(ctx, []placement.KV{e.fence(e.epoch)}); err != nil && b.ctx.Err() == nil {
		b.log.Warn().Err(err).Str("session", e.id).Msg("failed to persist the session fencing epoch; the will may be published twice")
	}
}

// fence returns the KV write that rejects attachments before epoch.
func (e *sessionEntry) fence(epoch uint64) placement.KV {
	return placement.KV{Key: session.EpochKey(e.t.name, e.id), Value: session.AppendEpoch(nil, epoch)}
}

// attachments holds the session epochs that this broker has seen.
type attachments struct {
	first   uint64   // this broker issued the epochs above it
	earlier sync.Map // resumed epochs of earlier leaders; at most one per connection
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

// ended reports whether a resuming attachment's session is missing because it ended.
// Only a non-durable session from the previous leader is expected to be missing.
func (b *Broker) ended(a *AttachRequest) bool {
	return a.Epoch != 0 && (a.Expiry > 0 || b.attachments.seen(a.Epoch))
}

// isPresent reports whether a connection finds existing session state. epoch is 0 for a
// new connection, for which a non-durable session has ended. The session must be locked.
func (e *sessionEntry) isPresent(epoch uint64) bool {
	if e.fresh || e.clearing || e.ownerDeleted || !e.durable && epoch == 0 {
		return false
	}
	return e.expiresAt.IsZero() || e.t.b.now().Before(e.expiresAt)
}

// due returns now plus wait, rounded up to the stored millisecond so that the next
// leader does not act early.
func (b *Broker) due(wait time.Duration) time.Time {
	at := b.now().Add(wait)
	return at.Add((time.Millisecond - time.Duration(at.Nanosecond())%time.Millisecond) % time.Millisecond) // Truncate would drop the monotonic clock
}

// takeoverLimiter limits the rate of a session's takeovers.
type takeoverLimiter struct {
	limiter *rate.Limiter // nil until the first takeover
}

// take reserves a token and returns the wait. If that exceeds most, it reserves nothing
// and ok is false.
func (t *takeoverLimiter) take(perMinute, burst int, now time.Time, most time.Duration) (wait time.Duration, ok bool) {
	if t.limiter == nil {
		t.limiter = rate.NewLimiter(rate.Limit(perMinute)/60, burst)
	}
	r := t.limiter.ReserveN(now, 1)
	if wait = r.DelayFrom(now); wait > most {
		r.CancelAt(now)
		return 0, false
	}
	return wait, true
}

// throttleTakeover waits until a connection may take over a session. The session is not
// locked.
func (c *Conn) throttleTakeover(ctx context.Context, e *sessionEntry) error {
	e.mu.Lock()
	wait, ok := e.takeovers.take(c.b.limits.Takeovers, c.b.limits.TakeoverBurst, c.b.now(), takeoverWait)
	e.mu.Unlock()
	if !ok {
		return kernel.Errorf(kernel.CodeLimit, "session", e.id, "too many session takeovers (limit %d per minute, mqtt.max_takeovers) after the first %d (mqtt.takeover_burst); several clients may be using the same client ID",
			c.b.limits.Takeovers, c.b.limits.TakeoverBurst)
	}
	if wait == 0 {
		return nil
	}
	c.b.limitLog.Warn().Str("client", e.id).Dur("delay", wait).
		Msg("too many session takeovers (mqtt.max_takeovers, mqtt.takeover_burst); the connection is delayed")
	limit := time.NewTimer(wait)
	defer limit.Stop()
	select {
	case <-limit.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-c.stop:
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the connection is closed")
	}
}
