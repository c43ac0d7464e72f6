package retained

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

const (
	// sweepPause is the minimum time between sweeps, so that deletions are batched. sweepRetry
	// is the delay after a failure.
	sweepPause = time.Second
	sweepRetry = 5 * time.Second
	// sweepBatch is the number of deletions per command.
	sweepBatch = 512
)

// sweepAt schedules a sweep at ms, in Unix milliseconds, unless one is due before. 0 does nothing.
func (st *indexer) sweepAt(ms int64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.schedule(ms)
}

// schedule is sweepAt with st.mu held.
func (st *indexer) schedule(ms int64) {
	if ms == 0 || st.due != 0 && st.due <= ms {
		return
	}
	st.due = ms
	kernel.Signal(st.wake)
}

// runSweeps sweeps when due, until the term ends.
func (st *indexer) runSweeps() {
	var timer <-chan time.Time
	for last := (time.Time{}); ; {
		select {
		case <-st.wake:
			st.mu.Lock()
			if st.due != 0 {
				timer = time.After(max(time.UnixMilli(st.due).Sub(st.s.cfg.Now()), sweepPause-time.Since(last)))
			}
			st.mu.Unlock()
		case <-timer:
			st.mu.Lock()
			st.due = 0
			st.mu.Unlock()
			st.sweep()
			last = time.Now()
		case <-st.ctx.Done():
			return
		}
	}
}

// sweep deletes expired messages and those of deleted tenants.
func (st *indexer) sweep() {
	for scope, x := range st.all() {
		next, err := int64(0), error(nil)
		if st.inUse(scope) {
			next, err = st.expire(scope, x)
		} else {
			err = st.dropScope(scope)
		}
		if err != nil && st.ctx.Err() == nil {
			next = st.s.cfg.Now().Add(sweepRetry).UnixMilli()
			st.s.cfg.Logger.Warn().Err(err).Str("vhost", tenantOf(scope)).Msg("failed to delete retained messages that have expired or whose vhost was deleted; will retry")
		}
		st.sweepAt(next)
	}
}

func (st *indexer) inUse(scope string) bool {
	t, ok := st.s.cfg.View.Tenant(tenantOf(scope))
	return ok && Scope(t) == scope
}

// expire deletes one tenant's expired messages and returns the next expiry time, or 0.
func (st *indexer) expire(scope string, x *Index) (next int64, err error) {
	for {
		list, next := x.Expire(st.s.cfg.Now().UnixMilli(), sweepBatch)
		if len(list) == 0 {
			return next, nil
		}
		gone := make([]kernel.KV, len(list))
		for i, e := range list {
			gone[i] = kernel.KV{Key: Key(scope, e.Name), UpTo: e.Index}
		}
		if err := st.put(gone); err != nil {
			for _, e := range list {
				x.Retry(e)
			}
			return 0, err
		}
		st.s.cfg.Discards.Add(kernel.DiscardExpired, int64(len(list)), kernel.DiscardSource{Tenant: tenantOf(scope)})
	}
}

// dropScope deletes the messages of a tenant that the view does not show.
func (st *indexer) dropScope(scope string) error {
	// The tenant might be newer than the view. A command without effect brings it up to date.
	if _, err := st.s.cfg.Controller.Do(st.ctx, catalog.PutValue{Key: "retained"}); err != nil {
		return err
	}
	if st.inUse(scope) {
		st.sweepAt(1)
		return nil
	}
	if err := st.leader.DeleteKeys(st.ctx, TenantPrefix(scope), nil); err != nil {
		return err
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.indexes[scope].Len() > 0 { // a publish was in flight
		st.schedule(1)
	} else {
		delete(st.indexes, scope)
	}
	return nil
}

func (st *indexer) put(writes []kernel.KV) error {
	ctx, cancel := context.WithTimeout(st.ctx, rpc.Timeout)
	defer cancel()
	return st.leader.Put(ctx, writes)
}
