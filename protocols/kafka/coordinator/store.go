package coordinator

import (
	"container/heap"
	"context"
	"maps"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// Store persists group metadata for later coordinators. It rejects calls with a stale
// coordinator epoch. Its methods are safe for concurrent use and return when ctx is
// done.
type Store interface {
	// Load returns a group's metadata, or nil if there is none. It returns
	// NotCoordinator if another node has coordinated the group since the epoch began,
	// and NotAvailable on a transient failure.
	Load(ctx context.Context, epoch uint64, key Key) ([]byte, Error)
	// Save stores a group's metadata, or deletes it if value is nil. After an error
	// other than NotCoordinator the outcome is unknown until the next Load.
	Save(ctx context.Context, epoch uint64, key Key, value []byte) Error
	// HasOffsets reports whether a group has committed offsets, which keep it from expiring.
	HasOffsets(epoch uint64, key Key) bool
	// Unreadable reports metadata that failed to decode.
	Unreadable(key Key, err error)
}

const (
	// storeTimeout limits one Store call, and maxStoreCalls the number of concurrent
	// calls.
	storeTimeout  = 10 * time.Second
	maxStoreCalls = 64
	// saveRetryInterval is the delay before a failed deletion of metadata is
	// retried.
	saveRetryInterval = time.Second
)

// pendingSave is metadata to store, or nil to delete it, with the callbacks that wait
// for the result.
type pendingSave struct {
	value     []byte
	expiry    bool // skip the deletion if the group has committed offsets
	callbacks []saveCallback
}

// load is a Store.Load in progress.
type load struct {
	done     chan struct{}
	err      Error // once done
	canceled bool  // the epoch has ended
}

// tenantEpoch is the current coordinator epoch of a tenant.
type tenantEpoch struct {
	number uint64
	since  time.Time       // see BeginEpoch
	failed map[string]bool // the groups that were unloaded after a failed save, and not loaded again
}

// BeginEpoch starts a coordinator epoch for a tenant, which ends the previous one. It returns false unless epoch is
// higher than the tenant's current one. since is when the node could first answer members in this epoch, and a later
// call may correct it. The session timeouts of stored members count from then.
func (c *Coordinator) BeginEpoch(tenant string, epoch uint64, since time.Time) bool {
	c.mu.Lock()
	current := c.epochs[tenant]
	if epoch == current.number && since.After(current.since) {
		current.since = since
		c.epochs[tenant] = current
	}
	if epoch <= current.number {
		c.mu.Unlock()
		return false
	}

	out := c.unloadTenant(tenant)
	c.epochs[tenant] = tenantEpoch{number: epoch, since: since, failed: map[string]bool{}}
	c.mu.Unlock()
	send(out)
	return true
}

// EndEpoch unloads a tenant's groups and fails their pending requests with NotCoordinator,
// unless a later epoch has begun.
func (c *Coordinator) EndEpoch(tenant string, epoch uint64) {
	var out []func()
	c.mu.Lock()
	if c.epochs[tenant].number == epoch {
		out = c.unloadTenant(tenant)
		delete(c.epochs, tenant)
	}
	c.mu.Unlock()
	send(out)
}

// unloadTenant drops all state of a tenant's groups. The caller holds mu.
func (c *Coordinator) unloadTenant(tenant string) (out []func()) {
	maps.DeleteFunc(c.absent, func(key Key, _ struct{}) bool { return key.Tenant == tenant })
	for key, l := range c.loads {
		if key.Tenant == tenant {
			l.canceled = true
			delete(c.loads, key)
		}
	}
	for key, e := range c.groups {
		if key.Tenant == tenant {
			out = append(out, c.unload(e, NotCoordinator)...)
		}
	}
	return out
}

// unload removes a group from memory and fails its pending requests with why. The
// caller holds mu.
func (c *Coordinator) unload(e *entry, why Error) (out []func()) {
	c.drop(e)
	e.close(why)
	callbacks := e.afterSave
	for _, s := range []*pendingSave{e.saving, e.next} {
		if s != nil {
			callbacks = append(callbacks, s.callbacks...)
		}
	}

	for _, k := range callbacks {
		k(why, time.Now())
	}
	out = e.out
	e.out = nil
	e.afterSave = nil
	e.saving = nil
	e.next = nil
	return out
}

// drop removes a group from the table and the timers. The caller holds mu.
func (c *Coordinator) drop(e *entry) {
	e.unloaded = true
	e.account.Add(account.Groups, -int64(e.counted))
	e.counted = 0
	delete(c.groups, e.key)
	if e.index >= 0 {
		heap.Remove(&c.timers, e.index)
	}
}

// isLoaded reports whether a group is in memory or known to have no stored metadata.
// The caller holds mu.
func (c *Coordinator) isLoaded(key Key) bool {
	if _, ok := c.groups[key]; ok || c.store == nil {
		return true
	}
	_, none := c.absent[key]
	return none
}

// markAbsent records that a group has no stored metadata. The caller holds mu.
func (c *Coordinator) markAbsent(key Key) {
	if c.store == nil {
		return
	}
	if len(c.absent) >= 2*c.limits.Groups {
		clear(c.absent)
	}
	c.absent[key] = struct{}{}
}

// Load waits until a group's stored metadata is loaded; until then other requests for
// the group fail with NotAvailable. It returns NotAvailable if the store fails or ctx
// is done, and NotCoordinator if the group has moved.
func (c *Coordinator) Load(ctx context.Context, key Key) Error {
	c.mu.Lock()
	if c.closed || c.isLoaded(key) || !validName(key.Group) {
		c.mu.Unlock()
		return OK // the following request reports any error
	}

	l := c.loads[key]
	if l == nil {
		l = &load{done: make(chan struct{})}
		c.loads[key] = l
		epoch := c.epochs[key.Tenant].number
		c.work.Go(func() { c.load(l, epoch, key) })
	}
	c.mu.Unlock()

	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		return NotAvailable
	}
}

// load reads a group's metadata from the store and installs it.
func (c *Coordinator) load(l *load, epoch uint64, key Key) {
	var value []byte
	err := c.callStore(func(ctx context.Context) (err Error) {
		value, err = c.store.Load(ctx, epoch, key)
		return err
	})
	var restore restoreFunc

	if err == OK && value != nil {
		var bad error
		restore, bad = c.decode(value)
		if bad != nil {
			c.store.Unreadable(key, bad)
		}
	}

	c.mu.Lock()
	out, err := c.finishLoad(l, key, restore, value != nil, err)
	c.mu.Unlock()

	l.err = err
	close(l.done)
	send(out)
}

// restoreFunc installs decoded metadata in a new entry. The members' session timeouts start at seen.
type restoreFunc func(e *entry, seen time.Time)

// decode decodes the metadata of a group of either type.
func (c *Coordinator) decode(value []byte) (restoreFunc, error) {
	if isConsumerMetadata(value) {
		g, err := decodeConsumerGroup(value)
		if err != nil {
			return nil, err
		}
		return func(e *entry, seen time.Time) {
			g.start(&c.limits, e.outbox, seen, time.Now())
			e.machine = g
		}, nil
	}

	m, err := decodeMetadata(value)
	if err != nil {
		return nil, err
	}
	return func(e *entry, seen time.Time) { e.machine.(*group).restore(m, seen) }, nil
}

// finishLoad installs loaded metadata. Unreadable metadata yields an empty group,
// which causes its deletion. The caller holds mu.
func (c *Coordinator) finishLoad(l *load, key Key, restore restoreFunc, found bool, err Error) ([]func(), Error) {
	switch {
	case c.closed:
		return nil, NotAvailable
	case l.canceled:
		return nil, NotCoordinator
	}

	delete(c.loads, key)
	if err != OK {
		return nil, err
	}

	// Before a group's first load, no member has asked this coordinator. Before a reload, any member may just have.
	now := time.Now()
	epoch := c.epochs[key.Tenant]
	seen := epoch.since
	if seen.IsZero() || epoch.failed[key.Group] {
		seen = now
	}
	delete(epoch.failed, key.Group)

	if !found {
		c.markAbsent(key)
		return nil, OK
	}

	e := c.add(key)
	e.stored = true
	if restore != nil {
		restore(e, seen)
		e.tick(now) // the first request must not find members that have expired
	}
	return c.finish(e), OK
}

// callStore runs fn when a slot for store calls is free.
func (c *Coordinator) callStore(fn func(context.Context) Error) Error {
	select {
	case c.storeSlots <- struct{}{}:
		defer func() { <-c.storeSlots }()
	case <-c.ctx.Done():
		return NotAvailable
	}
	ctx, cancel := context.WithTimeout(c.ctx, storeTimeout)
	defer cancel()
	return fn(ctx)
}

// scheduleSave starts the group's next save or deletion. Saves run one at a time, and
// queued ones are coalesced into the latest. No request waits for the save of an emptied
// group or the deletion of an expired one. The caller holds mu.
func (c *Coordinator) scheduleSave(e *entry, now time.Time) {
	if c.store == nil {
		for len(e.afterSave) > 0 {
			callbacks := e.afterSave
			e.afterSave = nil
			for _, k := range callbacks {
				k(OK, now)
			}
		}
		e.emptied = false
		return
	}

	switch {
	case len(e.afterSave) > 0:
		s := &pendingSave{callbacks: e.afterSave}
		if e.exists() {
			s.value = e.appendMetadata(nil)
		}
		if e.next != nil {
			s.callbacks = append(e.next.callbacks, s.callbacks...)
		}
		e.next, e.afterSave = s, nil
	case !e.idle() || e.saving != nil || e.next != nil || now.Before(e.retryAt):
	case e.emptied && e.exists():
		e.next, e.emptied = &pendingSave{value: e.appendMetadata(nil)}, false
	case e.stored && e.expired(now):
		e.next, e.emptied = &pendingSave{expiry: e.exists()}, false
	}

	if e.saving == nil && e.next != nil {
		s, epoch := e.next, c.epochs[e.key.Tenant].number
		e.saving = s
		e.next = nil
		e.stored = true
		c.work.Go(func() { c.save(e, s, epoch) })
	}
}

// save writes metadata to the store. If the outcome is unknown, the group is unloaded
// and the next request loads it again.
func (c *Coordinator) save(e *entry, s *pendingSave, epoch uint64) {
	err, retained := OK, s.expiry && c.store.HasOffsets(epoch, e.key)
	if !retained {
		err = c.callStore(func(ctx context.Context) Error { return c.store.Save(ctx, epoch, e.key, s.value) })
	}

	c.mu.Lock()
	if e.unloaded || c.closed {
		c.mu.Unlock()
		return // unload has already run the callbacks
	}

	now := time.Now()
	e.saving = nil
	var out []func()
	switch {
	case retained:
		e.expireAt = time.Time{} // finish starts another EmptyRetention period
		out = c.finish(e)
	case err == OK:
		e.stored = s.value != nil
		for _, k := range s.callbacks {
			k(OK, now)
		}
		out = c.finish(e)
	case len(s.callbacks) == 0 && err != NotCoordinator:
		e.retryAt, e.emptied = now.Add(saveRetryInterval), e.emptied || s.value != nil
		out = c.finish(e)
	default:
		out = append(e.failed(s, err, now), c.unload(e, err)...)
		if failed := c.epochs[e.key.Tenant].failed; failed != nil {
			failed[e.key.Group] = true
		}
	}
	c.mu.Unlock()
	send(out)
}

// failed passes err to the callbacks of a failed save.
func (e *entry) failed(s *pendingSave, err Error, now time.Time) (out []func()) {
	for _, k := range s.callbacks {
		k(err, now)
	}
	out, e.out = e.out, nil
	return out
}

func send(out []func()) {
	for _, reply := range out {
		reply()
	}
}
