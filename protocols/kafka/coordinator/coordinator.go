package coordinator

import (
	"cmp"
	"container/heap"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Limits bounds the resources used by groups. Zero fields take the documented
// defaults.
type Limits struct {
	Groups       int           // groups in memory above which empty ones are evicted; 0 is 10000
	Members      int           // of one group; 0 is 1000
	GroupBytes   int           // metadata and assignments of one group; 0 is 8 MiB
	MinSession   time.Duration // shortest session timeout; 0 is 6 s, Kafka's
	MaxSession   time.Duration // longest; 0 is 30 min
	InitialDelay time.Duration // how long a new group waits for more members; 0 is 500 ms
	// EmptyRetention is how long a group without members or committed offsets is kept; 0
	// is 10 min, Kafka's offsets.retention.check.interval.ms.
	EmptyRetention time.Duration
	// Accounts is charged for the groups, and limits those of each tenant. It may be nil.
	Accounts *account.Ledger
	// StoresLongTimeouts reports whether stored metadata may have a rebalance timeout above 24 hours. nil means that it
	// may. It must not block.
	StoresLongTimeouts func() bool
}

func (l *Limits) defaults() {
	set(&l.Groups, 10000)
	set(&l.Members, 1000)
	set(&l.GroupBytes, 8<<20)
	set(&l.MinSession, 6*time.Second)
	set(&l.MaxSession, 30*time.Minute)
	set(&l.InitialDelay, 500*time.Millisecond)
	set(&l.EmptyRetention, 10*time.Minute)
}

func set[T int | time.Duration](p *T, v T) {
	if *p == 0 {
		*p = v
	}
}

// maxID limits the length of member and instance IDs.
const maxID = 255

// Key identifies a group within a tenant.
type Key struct{ Tenant, Group string }

// Coordinator runs the groups of one node. Its methods are safe for concurrent use,
// and only Load blocks. Each reply callback is called once, during the call or later
// from another goroutine, and must not call the Coordinator.
type Coordinator struct {
	limits     Limits
	store      Store          // nil if metadata is not persisted
	storeSlots chan struct{}  // limits concurrent store calls
	work       sync.WaitGroup // store calls; added to under mu before Close
	ctx        context.Context
	cancel     context.CancelFunc

	mu     sync.Mutex
	epochs map[string]tenantEpoch // by tenant; see BeginEpoch
	groups map[Key]*entry
	absent map[Key]struct{} // groups known to have no stored metadata
	loads  map[Key]*load
	timers timers
	closed bool
	wake   chan struct{} // the earliest timer has changed
	stop   chan struct{}
	done   chan struct{}
}

// machine is the state machine of a group: a *group or a *consumerGroup.
type machine interface {
	sync(q *Sync, now time.Time, reply func(Synced))
	leave(id, instance string, now time.Time) Error
	commit(id, instance string, generation int32, now time.Time) Error
	tick(now time.Time)
	next() time.Time
	close(why Error)
	idle() bool
	exists() bool
	describe() Description
	appendMetadata(b []byte) []byte
}

// entry is a group with its timer and persistence state.
type entry struct {
	machine
	*outbox // shared with machine
	key     Key
	at      time.Time
	index   int
	account *account.Account
	counted int // bytes charged to account

	unloaded bool         // removed from Coordinator.groups
	stored   bool         // the store may hold metadata
	saving   *pendingSave // save in progress
	next     *pendingSave // queued save
	retryAt  time.Time    // earliest retry of a failed background save
	expireAt time.Time    // when an empty group is deleted; zero while it is in use
}

// NewCoordinator starts a coordinator that persists group metadata in store, which may
// be nil. The caller must call Close.
func NewCoordinator(limits Limits, store Store) *Coordinator {
	limits.defaults()
	c := &Coordinator{
		limits:     limits,
		store:      store,
		storeSlots: make(chan struct{}, maxStoreCalls),
		epochs:     map[string]tenantEpoch{},
		groups:     map[Key]*entry{},
		absent:     map[Key]struct{}{},
		loads:      map[Key]*load{},
		wake:       make(chan struct{}, 1),
		stop:       make(chan struct{}),
		done:       make(chan struct{}),
	}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	go c.run()
	return c
}

// Close fails all waiting requests with NotAvailable and stops the timers. It is
// idempotent.
func (c *Coordinator) Close() {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		<-c.done
		return
	}

	c.closed = true
	close(c.stop)
	c.cancel()
	var out []func()
	for _, e := range c.groups {
		out = append(out, c.unload(e, NotAvailable)...)
	}
	c.mu.Unlock()

	<-c.done
	c.work.Wait()
	send(out)
}

// run fires timers until Close.
func (c *Coordinator) run() {
	defer close(c.done)
	for {
		wait := c.tick()
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-c.wake:
			timer.Stop()
		case <-c.stop:
			timer.Stop()
			return
		}
	}
}

// tick runs the timers that are due and returns the time until the next one.
func (c *Coordinator) tick() time.Duration {
	for {
		c.mu.Lock()
		now := time.Now()
		if c.closed || len(c.timers) == 0 {
			c.mu.Unlock()
			return time.Hour
		}

		e := c.timers[0]
		if wait := e.at.Sub(now); wait > 0 {
			c.mu.Unlock()
			return min(wait, time.Hour)
		}

		e.tick(now)
		out := c.finish(e)
		c.mu.Unlock()
		send(out)
	}
}

// apply runs fn on a group and sends the resulting replies. A missing group is created
// if create is set; otherwise the result is NotFound.
func (c *Coordinator) apply(key Key, create bool, fn func(e *entry, now time.Time)) Error {
	c.mu.Lock()
	e, ok := c.groups[key]
	switch {
	case c.closed:
		c.mu.Unlock()
		return NotAvailable
	case !c.isLoaded(key): // unloaded since the caller's Load
		c.mu.Unlock()
		return NotAvailable
	case !ok && !create:
		c.mu.Unlock()
		return NotFound
	case !ok:
		e = c.add(key)
	}

	fn(e, time.Now())
	out := c.finish(e)
	c.mu.Unlock()
	send(out)
	return OK
}

// evictionTries is how many groups evictEmpty looks at.
const evictionTries = 64

// evictEmpty drops an empty group from memory if there are too many groups. The caller holds mu.
func (c *Coordinator) evictEmpty() {
	if len(c.groups) < c.limits.Groups {
		return
	}

	tries := 0
	for _, e := range c.groups {
		if e.idle() && e.exists() && !e.emptied && e.saving == nil {
			c.drop(e)
			return
		}
		tries++
		if tries == evictionTries {
			return
		}
	}
}

// The estimated memory of a group without its members, and of a member ID that has not joined yet.
const (
	groupBytes   = 1536
	pendingBytes = 384
)

// charge brings the tenant's account up to date.
func (e *entry) charge() {
	size := groupBytes + e.size
	if g, ok := e.machine.(*group); ok {
		size += pendingBytes * len(g.pending)
	}
	e.account.Add(account.Groups, int64(size-e.counted))
	e.counted = size
}

// admit reports whether the group may grow by n bytes.
func (e *entry) admit(n int) bool { return e.account.Admit(account.Groups, int64(n)) == nil }

// add creates a group. The caller holds mu.
func (c *Coordinator) add(key Key) *entry {
	c.evictEmpty()
	g := newGroup(&c.limits)
	e := &entry{account: c.limits.Accounts.Of(key.Tenant), machine: g, outbox: g.outbox, key: key, at: never, index: -1}
	c.groups[key] = e
	delete(c.absent, key)
	return e
}

// finish runs after every event. It starts pending saves, updates the size accounting,
// resets the group's timer and returns the replies to send. An expired group is
// removed once its metadata is deleted.
func (c *Coordinator) finish(e *entry) (out []func()) {
	now := time.Now()
	if g, ok := e.machine.(*consumerGroup); ok && !g.idle() && g.canDowngrade() {
		e.machine = g.downgrade(now)
	}
	switch {
	case !e.idle():
		e.expireAt = time.Time{}
	case !e.exists():
		// Clients cannot see this group, so there is no reason to retain it.
		e.expireAt = now
	case e.expireAt.IsZero():
		e.expireAt = now.Add(c.limits.EmptyRetention)
	}

	c.scheduleSave(e, now)
	out, e.out = e.out, nil
	e.charge()
	// A group with stored metadata stays until scheduleSave has deleted that metadata.
	if e.expired(now) && !e.stored {
		c.drop(e)
		c.markAbsent(e.key)
		return out
	}

	e.at = e.machine.next()
	// An idle group needs its timer only to save or to expire, and in neither case before retryAt.
	if e.idle() && e.saving == nil {
		e.at = e.retryAt
		if !e.emptied && e.at.Before(e.expireAt) {
			e.at = e.expireAt
		}
	}

	if e.index < 0 {
		heap.Push(&c.timers, e)
	} else {
		heap.Fix(&c.timers, e.index)
	}
	// This timer is now the earliest, so the goroutine that waits for the timers may have to wake sooner.
	if e.index == 0 {
		wakeup.Signal(c.wake)
	}
	return out
}

// expired reports whether the group has been empty for EmptyRetention.
func (e *entry) expired(now time.Time) bool { return e.idle() && !now.Before(e.expireAt) }

// Join handles JoinGroup. reply is called at once or when the next generation starts.
func (c *Coordinator) Join(tenant string, q Join, reply func(Joined)) {
	refuse := func(err Error) { reply(Joined{Err: err, Generation: -1, Member: q.Member}) }
	switch {
	case !validName(q.Group):
		refuse(InvalidGroupID)
		return
	case len(q.Member) > maxID || len(q.Instance) > maxID:
		refuse(invalidRequest)
		return
	case q.Session < c.limits.MinSession || q.Session > c.limits.MaxSession:
		refuse(InvalidSession)
		return
	}

	q.Rebalance = max(q.Rebalance, 0)
	err := c.apply(Key{tenant, q.Group}, true, func(e *entry, now time.Time) {
		if g, ok := e.machine.(*consumerGroup); ok && g.canDowngrade() {
			e.machine = g.downgrade(now)
		}
		// An empty consumer group is converted once its last save has finished.
		if g, ok := e.machine.(*consumerGroup); ok && !g.idle() {
			g.join(&q, e.admit, now, reply)
		} else if g, ok := e.machine.(*group); ok && e.admit(g.growth(&q)) {
			g.join(&q, now, reply)
		} else {
			e.out = append(e.out, func() { refuse(NotAvailable) })
		}
	})

	if err != OK {
		refuse(err)
	}
}

// Sync handles SyncGroup. reply is called when the member's assignment is known.
func (c *Coordinator) Sync(tenant string, q Sync, reply func(Synced)) {
	if !validName(q.Group) {
		reply(Synced{Err: InvalidGroupID})
		return
	}

	size := 0
	for _, a := range q.Assignments {
		size += len(a)
	}

	err := c.apply(Key{tenant, q.Group}, false, func(e *entry, now time.Time) {
		if g, ok := e.machine.(*group); ok && size > 0 && !e.admit(size-g.assignedBytes()) {
			e.out = append(e.out, func() { reply(Synced{Err: NotAvailable}) })
			return
		}
		e.sync(&q, now, reply)
	})
	if err != OK {
		reply(Synced{Err: asMemberError(err)})
	}
}

// Heartbeat renews a member's session.
func (c *Coordinator) Heartbeat(key Key, member, instance string, generation int32) (err Error) {
	if !validName(key.Group) {
		return InvalidGroupID
	}

	refused := c.apply(key, false, func(e *entry, now time.Time) {
		switch g := e.machine.(type) {
		case *group:
			err = g.heartbeat(member, instance, generation, now)
		case *consumerGroup:
			err = g.classicHeartbeat(member, instance, generation, now)
		}
	})
	if refused != OK {
		return asMemberError(refused)
	}
	return err
}

// Leave removes a member from its group.
func (c *Coordinator) Leave(key Key, member, instance string) (err Error) {
	if !validName(key.Group) {
		return InvalidGroupID
	}
	if e := c.apply(key, false, func(g *entry, now time.Time) { err = g.leave(member, instance, now) }); e != OK {
		return asMemberError(e)
	}
	return err
}

// Commit checks whether a member may commit offsets. A negative generation without a
// member ID denotes a client that is not a group member. In a consumer group, generation is
// the member epoch. An earlier member epoch is also accepted if the member has owned every one of the given partitions
// without interruption since that epoch (KIP-1251).
// Commit does not keep partitions.
func (c *Coordinator) Commit(key Key, member, instance string, generation int32, partitions ...Partition) (err Error) {
	if !validName(key.Group) {
		return InvalidGroupID
	}
	e := c.apply(key, false, func(g *entry, now time.Time) {
		err = g.commit(member, instance, generation, now)

		consumers, ok := g.machine.(*consumerGroup)
		if ok && err == StaleMemberEpoch && consumers.hasOwnedSince(member, generation, partitions) {
			err = OK
		}
	})
	switch {
	case e == NotFound && generation < 0:
		return OK
	case e == NotFound:
		return IllegalGeneration // as in Kafka
	case e != OK:
		return asMemberError(e)
	}
	return err
}

// Delete deletes an empty group and waits until its metadata is deleted. It returns
// NonEmpty if the group has members, and OK if it does not exist.
func (c *Coordinator) Delete(ctx context.Context, key Key) Error {
	done := make(chan Error, 1)
	err := c.apply(key, false, func(e *entry, _ time.Time) {
		if e.describe().State != Empty {
			done <- NonEmpty
			return
		}
		if old, ok := e.machine.(*consumerGroup); ok && old.saving {
			done <- NotAvailable
			return
		}

		g := newGroup(&c.limits)
		g.outbox = e.outbox
		g.size = 0
		g.emptied = false
		e.machine = g
		g.afterSave = append(g.afterSave, func(err Error, _ time.Time) { done <- err })
	})
	if err == NotFound {
		return OK
	}

	if err != OK {
		return err
	}

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return NotAvailable
	}
}

// Types of groups, as ListGroups names them.
const (
	ClassicType  = "classic"
	ConsumerType = "consumer" // KIP-848
)

// Description describes a group for ListGroups and DescribeGroups.
type Description struct {
	Key
	Type                   string
	State                  State
	ProtocolType, Protocol string
	Members                []Member
}

// Describe describes a group; ok is false if it does not exist.
func (c *Coordinator) Describe(key Key) (d Description, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.groups[key]
	if !ok || !e.exists() {
		return Description{Key: key, Type: ClassicType, State: Dead}, false
	}
	d = e.describe()
	d.Key = key
	return d, true
}

// List returns the tenant's groups, sorted by name. Members is not
// set.
func (c *Coordinator) List(tenant string) []Description {
	c.mu.Lock()
	var list []Description
	for key, e := range c.groups {
		if key.Tenant == tenant && e.exists() {
			d := e.describe()
			d.Key = key
			d.Members = nil
			list = append(list, d)
		}
	}
	c.mu.Unlock()
	slices.SortFunc(list, func(a, b Description) int { return cmp.Compare(a.Group, b.Group) })
	return list
}

func (g *group) describe() Description {
	d := Description{Type: ClassicType, State: g.state, ProtocolType: g.protocolType, Protocol: g.protocol}
	for _, m := range g.members {
		// Until the group has selected a protocol, the member's preferred protocol is shown.
		protocol := m.protocols[max(m.find(g.protocol), 0)]
		d.Members = append(d.Members, Member{
			ID:         m.id,
			Instance:   m.instance,
			ClientID:   m.clientID,
			ClientHost: m.clientHost,
			Metadata:   protocol.Metadata,
			Assignment: m.assignment,
		})
	}
	return d
}

func validName(name string) bool {
	return kernel.CheckGroupID(name) == nil
}

// asMemberError maps NotFound to UnknownMember, which members of a missing group
// receive.
func asMemberError(err Error) Error {
	if err == NotFound {
		return UnknownMember
	}
	return err
}

// timers is a heap of groups ordered by their next deadline.
type timers []*entry

func (t timers) Len() int           { return len(t) }
func (t timers) Less(i, j int) bool { return t[i].at.Before(t[j].at) }
func (t timers) Swap(i, j int)      { t[i], t[j] = t[j], t[i]; t[i].index, t[j].index = i, j }

func (t *timers) Push(x any) {
	e := x.(*entry)
	e.index = len(*t)
	*t = append(*t, e)
}

func (t *timers) Pop() any {
	old := *t
	e := old[len(old)-1]
	old[len(old)-1] = nil
	*t = old[:len(old)-1]
	e.index = -1
	return e
}
