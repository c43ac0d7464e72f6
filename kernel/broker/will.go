package broker

import (
	"bytes"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/retain"
	"github.com/trivium-mq/trivium/kernel/session"
)

const (
	// willRetry is the delay before retrying a will; graceRetry applies during the
	// failover grace period.
	willRetry  = 5 * time.Second
	graceRetry = 100 * time.Millisecond
	// maxWillTries limits the attempts for a will that is only in memory.
	maxWillTries = 50
)

// will is a session's will message. A durable session's will is stored, and deleted in
// the log entry that publishes it. The session's mutex guards it.
type will struct {
	kernel.Will
	identity kernel.Identity
	protocol kernel.Protocol
	stored   bool      // persisted in the KV state
	key      []byte    // KV key, if stored
	due      time.Time // zero while connected
	stop     func()    // stops the timer; may be nil
	tries    int       // failed attempts
}

// SetWill sets the session's will, copying w. Unless DropWill is called, it is published
// at Detach, or after its delay if the session has not resumed, or when the session
// ends. A durable session's will survives restarts. Errors: CodeAccessRefused,
// CodeInvalidName, CodeFenced.
func (h *Session) SetWill(ctx context.Context, w *kernel.Will) error {
	if err := h.enter(); err != nil {
		return err
	}
	defer h.leave()
	if err := h.conn.allowName(w.Topic); err != nil {
		return err
	}
	if w.Retain {
		if err := retain.CheckTopic(w.Topic); err != nil {
			return err
		}
	}
	next := &will{Will: w.Clone(), identity: h.conn.identity, protocol: h.conn.about.Protocol, stored: h.s.durable, key: h.s.willKey()}
	if h.s.will.same(next) {
		return nil // already set by the resumed connection
	}
	if next.stored {
		cctx, cancel := h.conn.b.changeContext()
		defer cancel()
		if err := h.s.saveWill(cctx, next, h.s.moved(h.epoch)); err != nil {
			return err
		}
	}
	h.s.will = next
	return nil
}

// DropWill deletes the will on a normal disconnect.
func (h *Session) DropWill() error {
	if err := h.enter(); err != nil {
		return err
	}
	defer h.leave()
	cctx, cancel := h.conn.b.changeContext()
	defer cancel()
	return h.s.dropWill(cctx)
}

// same reports whether w is not yet due and equals o.
func (w *will) same(o *will) bool {
	return w != nil && w.due.IsZero() && w.stop == nil && w.stored == o.stored && w.identity == o.identity &&
		w.protocol == o.protocol && reflect.DeepEqual(w.Will, o.Will)
}

func (e *sessionEntry) willKey() []byte { return session.WillKey(e.t.name, e.id) }

// record returns the persistent form of the will.
func (w *will) record(key []byte) placement.KV {
	return placement.KV{Key: key, Value: session.Will{
		User: w.identity.User, Anonymous: w.identity.Anonymous, Protocol: string(w.protocol), Topic: w.Topic,
		Retain: w.Retain, Delay: w.Delay, Expiry: w.Expiry, DueAt: w.due, Message: retain.Append(nil, &w.Record),
	}.Append(nil)}
}

// saveWill persists a will, and moves a pending one out of its way if moved is set.
func (e *sessionEntry) saveWill(ctx context.Context, w *will, moved *willMove) error {
	list := []placement.KV{w.record(w.key)}
	if moved != nil {
		list = append(list, moved.w.record(moved.key))
	}
	if err := e.t.b.durable.Put(ctx, list); err != nil {
		return err
	}
	if moved != nil {
		moved.w.key = moved.key
	}
	return nil
}

// dropWill forgets the will.
func (e *sessionEntry) dropWill(ctx context.Context) error {
	w := e.will
	if w == nil {
		return nil
	}
	if w.stored {
		if err := e.t.b.durable.Put(ctx, []placement.KV{{Key: w.key}}); err != nil {
			return err
		}
	}
	e.forgetWill()
	return nil
}

// forgetWill drops a will that is no longer stored.
func (e *sessionEntry) forgetWill() {
	if e.will != nil {
		e.will.disarm()
		e.will = nil
	}
}

func (w *will) disarm() {
	if w.stop != nil {
		w.stop()
		w.stop = nil
	}
}

// resolveWill handles a waiting will on attach. It is dropped if the session resumes,
// kept if the same connection resumes, and otherwise published.
func (e *sessionEntry) resolveWill(ctx context.Context, resumes, linked bool) error {
	switch {
	case !resumes:
		e.publishWill(nil)
	case !linked:
		return e.dropWill(ctx)
	case e.will != nil:
		e.will.disarm()
		e.will.due = time.Time{}
	}
	return nil
}

// leaveWill publishes the will of a connection that has ended, or lets it wait.
func (e *sessionEntry) leaveWill(c *Conn, expiry time.Duration) {
	w := e.will
	if w == nil {
		return
	}
	delay := min(w.Delay, expiry)
	if !e.durable || delay <= 0 {
		e.publishWill(c)
		return
	}
	w.due = e.t.b.due(delay)
	ctx, cancel := e.t.b.changeContext()
	defer cancel()
	if err := e.saveWill(ctx, w, nil); err != nil && e.t.b.ctx.Err() == nil {
		e.t.b.log.Warn().Err(err).Str("session", e.id).Msg("failed to persist a will's due time; a restart will reset its delay")
	}
	e.armWill(delay)
}

// armWill publishes the will in a while, unless the session goes on before.
func (e *sessionEntry) armWill(wait time.Duration) {
	w := e.will
	w.disarm()
	w.stop = e.t.b.after(wait, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.will == w && e.holder == nil {
			w.stop = nil
			e.fenceAttachment()
			e.publishWill(nil)
		}
	})
}

// isTransient reports whether a retry may succeed.
func isTransient(err error) bool {
	switch kernel.CodeOf(err) {
	case kernel.CodeUnavailable, kernel.CodeLimit, kernel.CodePressure, kernel.CodeUnknown:
		return true
	}
	return false
}

// sendWill publishes a will, and forgets it in the same entry of the log.
func (e *sessionEntry) sendWill(c *Conn, w *will) error {
	b := e.t.b
	if c == nil {
		id := w.identity
		id.Tenant = e.t.name
		own, err := b.Connect(id, kernel.ConnectionInfo{Protocol: w.protocol, Name: "will of " + e.id, ClientID: e.id}, nil)
		if err != nil {
			return err
		}
		defer own.Close()
		c = own
	}
	r := w.Record
	r.Timestamp = b.now().UnixMilli()
	if w.Expiry > 0 {
		at := strconv.FormatInt(r.Timestamp+w.Expiry.Milliseconds(), 10)
		r.Headers = append(slices.Clone(r.Headers), kernel.Header{Key: kernel.HeaderExpiresAt, Value: []byte(at)})
	}
	p := c.Publisher(willOutcome{b, e.id, w.Topic})
	if !w.stored && !w.Retain {
		_, err := p.ToTopic(w.Topic, &r, 0)
		return err
	}
	k := &kvWrites{retain: w.Retain}
	if w.stored {
		k.puts = []placement.KV{{Key: w.key}}
	}
	_, err := p.withKV(k, func() (int, error) { return p.ToTopic(w.Topic, &r, 0) })
	return err
}

// willOutcome receives the result of publishing a will.
type willOutcome struct {
	b              *Broker
	session, topic string
}

// Completed implements kernel.Completion.
func (o willOutcome) Completed(_ uint64, res kernel.Result) {
	if res.Err != nil && o.b.ctx.Err() == nil {
		o.b.node.Discards.Add(kernel.DiscardWill, 1, kernel.DiscardSource{Client: o.session, Topic: o.topic, Err: res.Err})
	}
}

// Flush implements kernel.Completion.
func (o willOutcome) Flush() {}

// loadWills restores stored wills. Delays of connected clients start now, with extra
// time for clients that may reattach from another node.
func (l *loader) loadWills() error {
	type found struct {
		e *sessionEntry
		w *will
	}
	var list []found
	now := l.b.now()
	err := l.b.durable.Iterate(session.WillPrefix(), func(key, value []byte) error {
		tenant, client, err := session.ParseWillKey(key)
		if err != nil {
			return err
		}
		kept, err := session.ReadWill(value)
		if err != nil {
			return fmt.Errorf("will of session %q: %w", client, err)
		}
		w, err := wakeWill(tenant, kept, slices.Clone(key))
		if err != nil {
			return fmt.Errorf("will of session %q: %w", client, err)
		}
		t, ok := l.b.tenant(tenant)
		if !ok {
			return nil
		}
		e := t.sessions[client]
		if e == nil { // it could not be published when its session ended
			e = &sessionEntry{t: t, id: client, durable: true}
			w.due = now
		} else if w.overdue(now) {
			e.pendingWills = append(e.pendingWills, w)
			l.timers = append(l.timers, func() {
				e.mu.Lock()
				defer e.mu.Unlock()
				e.scheduleWill(w, 0)
			})
			return nil
		} else if w.due.IsZero() {
			e.suspended = l.b.failoverWait > 0
			w.due = now.Add(max(min(w.Delay, e.expiry), l.b.failoverWait))
		}
		list = append(list, found{e, w})
		return nil
	})
	for _, f := range list {
		f.e.will = f.w
		l.timers = append(l.timers, func() {
			f.e.mu.Lock()
			defer f.e.mu.Unlock()
			if f.e.will == f.w {
				f.e.armWill(f.w.due.Sub(l.b.now()))
			}
		})
	}
	return err
}

func wakeWill(tenant string, kept session.Will, key []byte) (*will, error) {
	r, err := retain.Read(kept.Message)
	if err != nil {
		return nil, err
	}
	return &will{
		Will:     kernel.Will{Topic: kept.Topic, Record: r, Expiry: kept.Expiry, Delay: kept.Delay, Retain: kept.Retain},
		identity: kernel.Identity{User: kept.User, Tenant: tenant, Anonymous: kept.Anonymous},
		protocol: kernel.Protocol(kept.Protocol), stored: true, key: key, due: kept.DueAt,
	}, nil
}

// A will is pending if it is due but the broker is stepping down or in its failover
// grace period. It is retried even if a new connection resumes the session and sets
// another will.

// publishWill publishes the will, if any, through c or, if c is nil, as its owner.
// Transient failures are retried, a limited number of times for a will that is only in
// memory.
func (e *sessionEntry) publishWill(c *Conn) {
	w := e.will
	if w == nil {
		return
	}
	w.disarm()
	e.will = nil
	e.pendingWills = append(e.pendingWills, w)
	e.tryPublishWill(c, w)
}

// tryPublishWill makes one attempt to publish a pending will. The session must be
// locked.
func (e *sessionEntry) tryPublishWill(c *Conn, w *will) {
	b := e.t.b
	err := e.sendWill(c, w)
	if err != nil && isTransient(err) && (w.stored || w.tries < maxWillTries) {
		e.retryWill(w, err)
		return // a persisted will is published by the next start at the latest
	}
	e.pendingWills = slices.DeleteFunc(e.pendingWills, func(o *will) bool { return o == w })
	if err == nil {
		return
	}
	b.node.Discards.Add(kernel.DiscardWill, 1, kernel.DiscardSource{Tenant: e.t.name, Client: e.id, Topic: w.Topic, Err: err})
	if !w.stored {
		return
	}
	ctx, cancel := b.changeContext()
	defer cancel()
	if err := b.durable.Put(ctx, []placement.KV{{Key: w.key}}); err != nil {
		b.log.Warn().Err(err).Str("session", e.id).Msg("failed to delete a stored will; it may be published after a restart")
	}
}

// retryWill schedules another attempt, which the next leader takes over if necessary.
func (e *sessionEntry) retryWill(w *will, why error) {
	b := e.t.b
	wait := willRetry
	if b.alarms.InGracePeriod() {
		wait = graceRetry
	} else {
		b.log.Warn().Err(why).Str("session", e.id).Str("topic", w.Topic).Msg("failed to publish a will; will retry")
	}
	if w.tries++; w.tries == 1 && w.stored { // otherwise the next leader would assume that the client is connected
		w.due = b.now()
		ctx, cancel := b.changeContext()
		defer cancel()
		if err := e.saveWill(ctx, w, nil); err != nil && b.ctx.Err() == nil {
			b.log.Warn().Err(err).Str("session", e.id).Msg("failed to persist a will's due time; a failover may delay it")
		}
	}
	e.scheduleWill(w, wait)
}

// scheduleWill calls tryPublishWill after wait.
func (e *sessionEntry) scheduleWill(w *will, wait time.Duration) {
	if e.t.b.ctx.Err() != nil {
		return
	}
	w.stop = e.t.b.after(wait, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if slices.Contains(e.pendingWills, w) {
			w.stop = nil
			e.tryPublishWill(nil, w)
		}
	})
}

// overdue reports whether a stored will is past its due time.
func (w *will) overdue(now time.Time) bool { return !w.due.IsZero() && !w.due.After(now) }

// willMove moves a stored will to another key.
type willMove struct {
	w   *will
	key []byte
}

// moved returns the move that frees the session's will key from a pending will, or nil.
// The new key contains the epoch and cannot collide with a client ID.
func (e *sessionEntry) moved(epoch uint64) *willMove {
	key := e.willKey()
	for _, w := range e.pendingWills {
		if w.stored && bytes.Equal(w.key, key) {
			return &willMove{w, session.PendingWillKey(e.t.name, e.id, epoch)}
		}
	}
	return nil
}

// dropPendingWills cancels pending wills when their tenant is deleted.
func (e *sessionEntry) dropPendingWills() {
	for _, w := range e.pendingWills {
		w.disarm()
	}
	e.pendingWills = nil
}
