package broker

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/session"
)

// sessionEntry is an online or offline session. A durable session's records and groups
// are in the durable data group, not in the catalog.
type sessionEntry struct {
	t  *tenant
	id string

	mu           sync.Mutex // held while a change of the session commits
	fresh        bool       // made by an AttachSession that has not succeeded yet
	owner        ownerName  // the only user who may attach
	ownerDeleted bool       // the owner was deleted
	clearing     bool       // partly deleted
	gone         bool       // not in the tenant any more
	durable      bool
	expiry       time.Duration
	expiresAt    time.Time // while away; zero = never
	stamped      bool      // expiresAt is persisted
	subs         map[string]*subscription
	filterBytes  int // total length of the keys of subs
	presence     presenceState
	inbound      *inboundQoS2 // nil until the first attach
	resumeState  []byte       // see Session.SetResumeState
	epoch        uint64       // epoch of the last attachment; 0 if unknown
	suspended    bool         // the client may still be connected to another node
	takeovers    takeoverLimiter
	holder       *Session
	will         *will   // nil if none
	pendingWills []*will // wills of earlier connections awaiting retry
	timer        uint64  // timer generation, to ignore stale timers
	stopTimer    func()
}

// entry returns the session of a client id, made if there is none.
func (t *tenant) entry(clientID string) (*sessionEntry, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e, ok := t.sessions[clientID]; ok {
		return e, nil
	}
	if len(t.sessions) >= t.b.limits.Sessions {
		return nil, kernel.Errorf(kernel.CodeLimit, "session", clientID, "too many MQTT sessions in the vhost (limit %d, mqtt.max_sessions)", len(t.sessions))
	}
	e := &sessionEntry{t: t, id: clientID, fresh: true, subs: make(map[string]*subscription)}
	t.sessions[clientID] = e
	return e, nil
}

// putSubscription adds or replaces a subscription in memory.
func (e *sessionEntry) putSubscription(sub *subscription) {
	if e.subs[sub.Filter] == nil {
		e.filterBytes += len(sub.Filter)
		e.t.system.subscriptions.Add(1)
	}
	e.subs[sub.Filter] = sub
}

// removeSubscription removes an existing subscription from memory.
func (e *sessionEntry) removeSubscription(filter string) {
	delete(e.subs, filter)
	e.filterBytes -= len(filter)
	e.t.system.subscriptions.Add(-1)
}

// forget takes the session out of the tenant.
func (e *sessionEntry) forget() {
	e.gone = true
	e.reportDisconnect(ReasonConnectionLost) // if it was suspended
	e.retireInboundQoS2()
	e.t.mu.Lock()
	defer e.t.mu.Unlock()
	delete(e.t.sessions, e.id)
}

// begin prepares the session for an attachment: as it is, or emptied.
func (e *sessionEntry) begin(ctx context.Context, a *AttachRequest, epoch uint64, present bool, owner string) error {
	changed, expiry := owner != e.owner.get(), a.Expiry
	e.owner.set(owner)
	if e.suspended && a.Epoch == 0 {
		e.reportDisconnect(ReasonTakenOver)
		e.leaveWill(nil, e.expiry) // another client: the connection before has ended
	}
	if err := e.resolveWill(ctx, present, a.Epoch != 0); err != nil {
		return err
	}
	if !present && !e.fresh {
		e.clearing = true // set even if clearing fails
		if err := e.clear(ctx); err != nil {
			return err
		}
		e.fresh, e.clearing, e.durable = true, false, false
	}
	durable := expiry > 0 || (present && e.durable)
	if err := e.loadInboundQoS2(ctx, durable, present); err != nil {
		return err
	}
	if a.Epoch != 0 && a.PacketIDs != nil {
		e.inbound.adopt(a.PacketIDs())
	}
	if durable && (!present || expiry != e.expiry || e.stamped || changed || a.Epoch == 0) {
		if err := e.record(ctx, session.Record{Expiry: expiry}, e.fence(epoch)); err != nil {
			return err
		}
	}
	e.disarm()
	e.ownerDeleted, e.suspended = false, false
	e.fresh, e.durable, e.expiry = false, durable, expiry
	e.expiresAt, e.stamped = time.Time{}, false
	return nil
}

// record persists the session record together with more.
func (e *sessionEntry) record(ctx context.Context, r session.Record, more ...placement.KV) error {
	r.Owner = e.owner.get()
	return e.t.b.durable.Put(ctx, append(more, placement.KV{Key: session.SessionKey(e.t.name, e.id), Value: r.Append(nil)}))
}

func (e *sessionEntry) state() kernel.SessionState {
	st := kernel.SessionState{ClientID: e.id, Expiry: e.expiry, ExpiresAt: e.expiresAt}
	for _, sub := range e.subs {
		st.Subscriptions = append(st.Subscriptions, sub.Subscription.Subscription)
	}
	return st
}

// newSubscription chooses between a share group and in-memory delivery.
func (e *sessionEntry) newSubscription(sub kernel.Subscription) (*subscription, error) {
	next := &subscription{Subscription: session.Subscription{Subscription: sub}, create: true}
	if kernel.IsShare(sub.Filter) {
		addr, create, err := kernel.ParseShare(e.t.name, sub.Filter)
		if err == nil && addr.Kind == kernel.Filter {
			err = kernel.CheckFilter(addr.Topic)
		}
		next.addr, next.Kind, next.create, next.share = addr, addr.Kind, create, true
		return next, err
	}
	if err := kernel.CheckFilter(sub.Filter); err != nil {
		return nil, err
	}
	old := e.subs[sub.Filter]
	next.Grouped = e.durable && (sub.QoS > 0 || (old != nil && old.Grouped))
	next.addr, next.Kind = kernel.SessionAddress(e.t.name, e.id, kernel.Filter, sub.Filter), kernel.Filter
	return next, nil
}

// ensure makes the group that a subscription reads, and the topic under it, if
// they are missing, and counts the subscription at a share group.
func (c *Conn) ensure(sub *subscription) error {
	if !sub.reads() {
		return nil
	}
	t := c.tenant
	key := topicLockKey(sub.addr.Topic)
	unlock := t.names.lock(lockRequest{key, false})
	defer func() { unlock() }()
	g, ok := t.find(sub.addr)
	if !ok && !sub.create {
		return t.noQueue(sub.addr.Topic)
	}
	if _, there := t.table.Load().Topic(sub.addr.Kind, sub.addr.Topic); !ok && (sub.share || !there) {
		unlock()
		unlock = t.names.lock(lockRequest{key, true})
		if sub.share && sub.fresh {
			c.resolveSubscription(sub, nil) // the group may have been declared meanwhile
		}
		g, ok = t.find(sub.addr)
	}
	if !ok {
		ctx, cancel := c.b.changeContext()
		defer cancel()
		spec := sharedGroup(sub.addr, false)
		spec.Auto = sub.share
		var err error
		if g, err = c.joinTopic(ctx, sub.addr, spec, kernel.RetainUsed); err != nil {
			return err
		}
	}
	if _, err := c.topicOf(sub.addr); err != nil {
		return err
	}
	if sub.share {
		t.mu.Lock()
		t.hold(g, +1)
		t.mu.Unlock()
		sub.held = g
	}
	return nil
}

// unhold decrements a share group's subscription count, which stays above zero.
func (t *tenant) unhold(g *group) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hold(g, -1)
}

// undo takes back a Subscribe that has failed: the old subscription, if there
// was one, stays.
func (e *sessionEntry) undo(ctx context.Context, old, next *subscription) error {
	if old != nil && old.addr != next.addr {
		return errors.Join(e.saveAll(ctx, []pendingSubscription{{old: next, next: old}}), e.release(ctx, next))
	}
	if old != nil {
		if next.held != nil {
			e.t.unhold(next.held)
		}
		return e.saveAll(ctx, []pendingSubscription{{old: next, next: old}})
	}
	return errors.Join(e.erase(ctx, next), e.release(ctx, next))
}

// erase deletes the records of subscriptions.
func (e *sessionEntry) erase(ctx context.Context, subs ...*subscription) error {
	if !e.durable || len(subs) == 0 {
		return nil
	}
	dead := make([]placement.KV, len(subs))
	for i, sub := range subs {
		dead[i].Key = session.SubscriptionKey(e.t.name, e.id, sub.Filter)
	}
	return e.t.b.durable.Put(ctx, dead)
}

// releaseAll releases removed subscriptions concurrently, so that they share commits.
func (e *sessionEntry) releaseAll(ctx context.Context, subs map[string]*subscription) {
	var wg sync.WaitGroup
	slots := make(chan struct{}, sessionConcurrency)
	for _, sub := range subs {
		if !sub.reads() {
			continue
		}
		slots <- struct{}{}
		wg.Go(func() {
			if err := e.release(ctx, sub); err != nil && e.t.b.ctx.Err() == nil {
				e.t.b.log.Error().Err(err).Str("filter", sub.Filter).Msg("failed to delete a session's share group; it remains until the next start")
			}
			<-slots
		})
	}
	wg.Wait()
}

// release deletes the subscription's own group, or a shared group if this was its last
// subscription, and then an automatic topic without groups.
func (e *sessionEntry) release(ctx context.Context, sub *subscription) error {
	t := e.t
	if sub.held != nil {
		t.mu.Lock()
		t.hold(sub.held, -1)
		idle := t.idle(sub.held)
		t.mu.Unlock()
		if idle {
			t.deleteIdle(sub.held)
		}
		return nil
	}
	if !sub.Grouped {
		return nil
	}
	unlock := t.names.lock(lockRequest{topicLockKey(sub.addr.Topic), false})
	g, ok := t.find(sub.addr)
	var err error
	last := false
	if topic, there := t.table.Load().Topic(sub.addr.Kind, sub.addr.Topic); ok && there {
		err = t.dropGroup(ctx, topic.Topic, g)
		t.mu.Lock()
		tp := t.topics[topic.ID]
		last = topic.Auto && tp != nil && tp.groups.len() == 0
		t.mu.Unlock()
	}
	unlock()
	if err != nil || !last {
		return err
	}
	defer t.lockTopicFor(sub.addr.Topic)()
	if topic, there := t.table.Load().Topic(sub.addr.Kind, sub.addr.Topic); there {
		return t.dropIfUnread(ctx, topic.ID)
	}
	return nil
}

// clear deletes the session's records, then releases its groups.
func (e *sessionEntry) clear(ctx context.Context) error {
	if e.durable {
		if err := e.deleteRecords(ctx); err != nil {
			return err
		}
		// A crash here orphans the packet IDs; the loader removes them.
		if err := e.dropPacketIDs(ctx); err != nil {
			return err
		}
	}
	e.releaseAll(ctx, e.subs)
	e.t.system.subscriptions.Add(-int64(len(e.subs)))
	e.subs, e.filterBytes = make(map[string]*subscription), 0
	return nil
}

// deleteBatch is the size in bytes above which a session's keys are deleted in several
// commands.
const deleteBatch = 4 << 20

// deleteRecords deletes the session's KV records. The session record goes last, so that a
// crash leaves no subscriptions for a later session of the same client ID to inherit.
func (e *sessionEntry) deleteRecords(ctx context.Context) error {
	var dead []placement.KV
	size := 0
	for filter := range e.subs {
		key := session.SubscriptionKey(e.t.name, e.id, filter)
		dead = append(dead, placement.KV{Key: key})
		if size += len(key); size < deleteBatch {
			continue
		}
		if err := e.t.b.durable.Put(ctx, dead); err != nil {
			return err
		}
		dead, size = nil, 0
	}
	dead = append(dead, placement.KV{Key: session.SessionKey(e.t.name, e.id)}, placement.KV{Key: session.EpochKey(e.t.name, e.id)})
	return e.t.b.durable.Put(ctx, dead)
}

// sessionConcurrency is the number of groups created or deleted at once, so that they
// share commits.
const sessionConcurrency = 64

// detached discards the session or starts its expiry timer.
func (e *sessionEntry) detached(expiry time.Duration) {
	ctx, cancel := e.t.b.changeContext()
	defer cancel()
	if !e.durable || expiry <= 0 || e.ownerDeleted {
		e.discard(ctx)
		return
	}
	if expiry != e.expiry {
		if err := e.record(ctx, session.Record{Expiry: expiry}); err != nil {
			e.t.b.log.Error().Err(err).Str("session", e.id).Msg("failed to persist the session expiry; a restart will use the previous value")
		}
		e.expiry = expiry
	}
	if expiry != kernel.SessionForever {
		e.expiresAt = e.t.b.due(expiry)
		e.arm()
	}
}

// discard ends the session for good.
func (e *sessionEntry) discard(ctx context.Context) {
	e.disarm()
	e.publishWill(nil)
	if err := e.clear(ctx); err != nil && e.t.b.ctx.Err() == nil {
		e.t.b.log.Error().Err(err).Str("session", e.id).Msg("failed to discard a session; its state remains on disk")
	}
	e.forget()
}

// arm starts an offline session's timer, which first persists the expiry time and later
// discards the session.
func (e *sessionEntry) arm() {
	soon := min(stampAfter, max(e.expiry/stampShare, stampSoonest))
	if left := e.expiresAt.Sub(e.t.b.now()); left > soon && !e.stamped {
		e.wake(soon, e.persistExpiry)
	} else {
		e.wake(left, e.discard)
	}
}

// wake calls act, with the session locked, when wait is over, unless disarm or
// another wake comes before.
func (e *sessionEntry) wake(wait time.Duration, act func(context.Context)) {
	e.disarm()
	n := e.timer
	e.stopTimer = e.t.b.after(wait, func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		if e.timer == n {
			ctx, cancel := e.t.b.changeContext()
			defer cancel()
			act(ctx)
		}
	})
}

func (e *sessionEntry) disarm() {
	e.timer++
	if e.stopTimer != nil {
		e.stopTimer()
		e.stopTimer = nil
	}
}

// persistExpiry stores the expiry time, so that a restart does not extend it, and sets
// the timer.
func (e *sessionEntry) persistExpiry(ctx context.Context) {
	if err := e.record(ctx, session.Record{Expiry: e.expiry, ExpiresAt: e.expiresAt}); err == nil {
		e.stamped = true
	}
	e.wake(e.expiresAt.Sub(e.t.b.now()), e.discard)
}

// ownerName is a user's name. It is written with the session locked, and read
// without.
type ownerName struct{ name atomic.Pointer[string] }

func (o *ownerName) set(user string) { o.name.Store(&user) }

// get returns "" if there is none.
func (o *ownerName) get() string {
	if p := o.name.Load(); p != nil {
		return *p
	}
	return ""
}

// allowSession returns CodeLocked if the session belongs to another user. An
// administrator may take over any session and becomes its owner. The session must be
// locked.
func (c *Conn) allowSession(e *sessionEntry) error {
	owner := e.owner.get()
	if e.fresh || e.ownerDeleted || owner == "" || owner == c.identity.User || c.HasTag(kernel.TagAdministrator) {
		return nil
	}
	return kernel.Errorf(kernel.CodeLocked, "session", e.id, "the session belongs to another user")
}

// dropUserSessions discards a deleted user's sessions, so that a new user of that name
// does not inherit them. Attached sessions end with their connections. The access lock
// is held.
func (b *Broker) dropUserSessions(user string) {
	ctx, cancel := b.changeContext()
	defer cancel()
	for _, t := range b.tenants.load() {
		for _, e := range t.allSessions() {
			e.mu.Lock()
			if e.owner.get() == user && !e.gone && !e.fresh {
				if e.ownerDeleted = true; e.holder == nil {
					e.discard(ctx)
				}
			}
			e.mu.Unlock()
		}
	}
}

// allSessions returns the sessions of the tenant, none locked.
func (t *tenant) allSessions() []*sessionEntry {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]*sessionEntry, 0, len(t.sessions))
	for _, e := range t.sessions {
		list = append(list, e)
	}
	return list
}
