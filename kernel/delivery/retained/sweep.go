package retained

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// sweepPause is the minimum time between sweeps, so that deletions are batched. sweepRetry
	// is the delay after a failure.
	sweepPause = time.Second
	sweepRetry = 5 * time.Second
	// sweepBatch is the number of deletions per command.
	sweepBatch = 512
)

// sweepAt schedules a sweep at ms, in Unix milliseconds, unless an earlier sweep is scheduled. An ms of 0 does nothing,
// and 1 means as soon as possible.
func (ix *indexer) sweepAt(ms int64) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.schedule(ms)
}

// schedule is sweepAt with ix.mu held.
func (ix *indexer) schedule(ms int64) {
	if ms == 0 || (ix.due != 0 && ix.due <= ms) {
		return
	}
	ix.due = ms
	wakeup.Signal(ix.wake)
}

// runSweeps sweeps when due, until the term ends.
func (ix *indexer) runSweeps() {
	var timer <-chan time.Time
	for last := (time.Time{}); ; {
		select {
		case <-ix.wake:
			ix.mu.Lock()
			if ix.due != 0 {
				timer = time.After(max(time.UnixMilli(ix.due).Sub(ix.s.cfg.Now()), sweepPause-time.Since(last)))
			}
			ix.mu.Unlock()
		case <-timer:
			ix.mu.Lock()
			ix.due = 0
			ix.mu.Unlock()
			// Flush first, so that no collected value is written after its tenant's messages were deleted. The flush
			// fails only after the term has ended.
			_ = ix.behind.flush(ix.ctx)
			ix.sweep()
			last = time.Now()
		case <-ix.ctx.Done():
			return
		}
	}
}

// sweep deletes expired messages and those of deleted tenants.
func (ix *indexer) sweep() {
	for scope, x := range ix.all() {
		next, err := int64(0), error(nil)
		if ix.inUse(scope) {
			next, err = ix.expire(scope, x)
		} else {
			err = ix.dropScope(scope)
		}
		if err != nil && ix.ctx.Err() == nil {
			next = ix.s.cfg.Now().Add(sweepRetry).UnixMilli()
			ix.leader.Tasks().Report(sweepTask, err)
			ix.s.cfg.Logger.Warn().Err(err).Str("vhost", tenantOf(scope)).
				Msg("failed to delete retained messages that have expired or whose tenant was deleted; will retry")
		}
		ix.sweepAt(next)
	}
}

func (ix *indexer) inUse(scope string) bool {
	t, ok := ix.s.cfg.View.Tenant(tenantOf(scope))
	return ok && Scope(t) == scope
}

// expire deletes one tenant's expired messages and returns the next expiry time, or 0.
func (ix *indexer) expire(scope string, x *Index) (next int64, err error) {
	for {
		list, next := x.Expire(kernel.ExpiryTime(ix.s.cfg.Now().UnixMilli()), sweepBatch)
		if len(list) == 0 {
			return next, nil
		}

		gone := make([]kernel.KV, len(list))
		for i, e := range list {
			gone[i] = kernel.KV{Key: Key(scope, e.Name), UpTo: e.Index}
		}

		if err := ix.put(gone); err != nil {
			for _, e := range list {
				x.Retry(e)
			}
			return 0, err
		}
		ix.s.cfg.Discards.Add(kernel.DiscardExpired, int64(len(list)), kernel.DiscardSource{Tenant: tenantOf(scope)})
	}
}

// dropScope deletes the messages of a tenant that the view does not show.
func (ix *indexer) dropScope(scope string) error {
	// The tenant might be newer than the view. A command without effect brings the view up to date.
	if _, err := ix.s.cfg.Controller.Do(ix.ctx, catalog.PutValue{Key: "retained"}); err != nil {
		return err
	}
	if ix.inUse(scope) {
		ix.sweepAt(1)
		return nil
	}
	if err := ix.leader.DeleteKeys(ix.ctx, TenantPrefix(scope), nil); err != nil {
		return err
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()

	if ix.indexes[scope].Len() > 0 { // a publish was in flight
		ix.schedule(1)
	} else {
		delete(ix.indexes, scope)
	}
	return nil
}

func (ix *indexer) put(writes []kernel.KV) error {
	ctx, cancel := context.WithTimeout(ix.ctx, rpc.Timeout)
	defer cancel()
	return ix.leader.Put(ctx, writes)
}
