package transaction

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// tickInterval is the precision of timeouts.
	tickInterval = time.Second
	// expiryInterval is the longest time between two searches for unused IDs.
	expiryInterval = time.Minute
	// crowdedExpiry replaces a longer Limits.Expiry once a tenant's transactional IDs use 90 % of the memory that
	// they may use. Some applications, such as Flink, use a new ID for each transaction.
	crowdedExpiry = time.Hour
	// maxWrites limits the concurrent writes of the background work.
	maxWrites = 256
)

// run loads the records, and then enforces timeouts and expiry until the term ends.
func (c *coordinator) run() {
	ctx := c.leader.Context()
	for err := c.load(); err != nil; err = c.load() {
		if !wakeup.Sleep(ctx, tickInterval) {
			return
		}
		c.leader.Tasks().Report(loadTask, err)
		c.s.abortLog.Error().Err(err).Uint32("data_group", c.leader.Location().Group).
			Msg("failed to read the transactional IDs; transactional producers wait")
	}

	var expired time.Time
	for wakeup.Sleep(ctx, tickInterval) {
		c.tick(ctx)
		if time.Since(expired) >= min(expiryInterval, c.s.cfg.Limits.Expiry) {
			c.expire(ctx)
			expired = time.Now()
		}
	}
}

// visit calls fn for each ID that still exists, while holding that ID's lock (entry.turn). If fn fails, the
// next call of tick or expire finds the ID again.
func (c *coordinator) visit(ctx context.Context, keys []key, fn func(e *entry, r *pb.Record) error) {
	var writes errgroup.Group
	writes.SetLimit(maxWrites)
	for _, k := range keys {
		writes.Go(func() error {
			e, err := c.enter(ctx, k)
			if err != nil {
				return err
			}
			defer c.ids.release(e)
			if r, _ := c.ids.read(e); r != nil {
				return fn(e, r)
			}
			return nil
		})
	}

	if err := writes.Wait(); err != nil && ctx.Err() == nil && c.leader.Store().HasLease() {
		c.leader.Tasks().Report(updateTask, err)
		c.s.abortLog.Warn().Err(err).Msg("failed to update a transactional ID; its timeout or expiry is delayed")
	}
}

// tick aborts the transactions that have timed out, or whose user or tenant was deleted. It also stores the records
// of finished transactions that are complete only in memory (entry.unsaved).
func (c *coordinator) tick(ctx context.Context) {
	s := c.step(ctx)
	state := c.s.cfg.View.State()

	// The age of a transaction comes from the monotonic clock, so that a step of the wall clock aborts nothing.
	overdue := func(e *entry, r *pb.Record) bool {
		monotonic := s
		monotonic.now = r.GetStarted() + e.openFor().Milliseconds()
		return monotonic.overdue(r)
	}
	mustAbort := func(e *entry, r *pb.Record) bool {
		return overdue(e, r) || (r.GetState() == pb.State_ONGOING &&
			(userDeleted(state, r) || tenantDeleted(state, e.key.tenant)))
	}
	var due []key
	c.ids.eachActive(func(e *entry) {
		if e.unsaved || mustAbort(e, e.record) {
			due = append(due, e.key)
		}
	})
	c.visit(ctx, due, func(e *entry, r *pb.Record) error {
		switch {
		case !unfinished(r):
			return c.save(e, r, nil, nil)
		case !mustAbort(e, r):
			return nil
		case s.outdated(r):
			return c.revoke(s, e, r, recovered)
		case overdue(e, r):
			return c.revoke(s, e, r, timedOut)
		}
		return c.revoke(s, e, r, byAdministrator)
	})
}

// expire deletes the IDs that are unused, or whose user or tenant was deleted.
func (c *coordinator) expire(ctx context.Context) {
	limits := c.s.cfg.Limits
	now := c.s.cfg.Now()
	state := c.s.cfg.View.State()
	found := make(map[key]*pb.Record)
	var due []key
	c.ids.each(func(e *entry) {
		r := e.record
		expiry := limits.Expiry
		if a := c.ids.accounts.Of(e.key.tenant.name); 9*a.Room(account.Transactions) <= a.Held(account.Transactions) {
			expiry = min(expiry, crowdedExpiry)
		}
		unused := kernel.ClockAgreed() && now.Sub(time.UnixMilli(r.Updated)) > expiry
		if !unfinished(r) && (unused || userDeleted(state, r) || tenantDeleted(state, e.key.tenant)) {
			found[e.key] = r
			due = append(due, e.key)
		}
	})

	c.visit(ctx, due, func(e *entry, r *pb.Record) error {
		if r != found[e.key] { // used meanwhile
			return nil
		}
		err := c.put([]kernel.KV{{Key: e.key.encode()}})
		if err == nil {
			c.ids.replace(e, nil, false)
		}
		return err
	})
}

// userDeleted reports whether the owner of an ID has been deleted. The result is false for a user who was created
// after the revision of state, or who was never in the catalog.
func userDeleted(state *catalog.State, r *pb.Record) bool {
	return r.UserCreated != 0 && r.UserCreated <= state.Revision() && state.UserCreated(string(r.User)) != r.UserCreated
}

// tenantDeleted reports whether a tenant has been deleted. The result is false for a tenant that is newer than state.
func tenantDeleted(state *catalog.State, t tenantKey) bool {
	return t.created <= state.Revision() && state.TenantCreated(t.name) != t.created
}
