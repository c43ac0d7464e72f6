package leader

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// maxClaimPeriod ends a claim period that waits for a node which neither answers nor loses its
// lease, for example because the catalog has no quorum. It is shorter than rpc.Timeout so that
// the requests that wait still succeed.
const maxClaimPeriod = 20 * time.Second

// collectClaims runs the claim period: it waits until each node has rejoined its consumers or has
// lost its lease.
func (l *Leader) collectClaims() {
	if l.location.Process == 0 {
		ctx, cancel := context.WithTimeout(l.ctx, maxClaimPeriod)
		defer cancel()
		if missing := l.awaitNodes(ctx); len(missing) > 0 && l.ctx.Err() == nil {
			l.host.cfg.Logger.Warn().Uint32("data_group", l.location.Group).Strs("nodes", missing).
				Msg("nodes did not reclaim their deliveries after a leader change; those messages are delivered again")
		}
	}
	if l.ctx.Err() != nil { // the store of a stopping node may still lead, and would drop unclaimed records
		return
	}
	l.store.EndClaims(l.term)
	close(l.claimsEnded)
}

// awaitNodes asks every process that may have consumers. If ctx ends first, it returns the nodes
// that have not answered.
func (l *Leader) awaitNodes(ctx context.Context) (missing []string) {
	h := l.host
	answers := make(chan kernel.ProcessID)
	answered := make(map[kernel.ProcessID]bool) // false while the answer is outstanding
	await := func(id kernel.ProcessID, node string) {
		done, asked := answered[id]
		if !done {
			missing = append(missing, node)
		}
		if asked {
			return
		}
		answered[id] = false
		go func() {
			h.awaitRejoins(ctx, l.location, id)
			select {
			case answers <- id:
			case <-ctx.Done():
			}
		}()
	}
	for {
		h.mu.Lock()
		advanced := h.advanced
		h.mu.Unlock()
		missing = nil
		await(0, "this node")
		state := h.cfg.View.State()
		state.Processes(func(id kernel.ProcessID, node string) {
			if !state.LeaseLost(id) && !h.isLocal(id) {
				await(id, node)
			}
		})
		if len(missing) == 0 || ctx.Err() != nil {
			return missing
		}
		select {
		case id := <-answers:
			answered[id] = ctx.Err() == nil
		case <-advanced:
		case <-ctx.Done():
		}
	}
}

// SyncAcks implements datagroup.Leader.
func (l *Leader) SyncAcks(ctx context.Context) error {
	if l.inboxes != nil {
		if err := l.inboxes.SyncAcks(ctx); err != nil {
			return err
		}
	}
	return l.store.SyncAllAcks(ctx, l.term)
}

// ClaimPeriodOver reports whether the consumers of earlier leaders have had their time to rejoin.
func (l *Leader) ClaimPeriodOver() bool {
	select {
	case <-l.claimsEnded:
		return true
	default:
		return false
	}
}

// reclaim gives a consumer that rejoins the records that it holds, and tells it which it has lost.
func (m *consumer) reclaim(held []kernel.RecordID, to kernel.Receiver) {
	if len(held) == 0 {
		return
	}
	take := m.Reclaim
	if m.req.Rejoin == datagroup.SameLeader { // they were requeued when the consumer was abandoned
		take = m.Reacquire
	}
	var lost []kernel.RecordID
	for i, ok := range take(held) {
		if !ok {
			lost = append(lost, held[i])
		}
	}
	if holder, ok := to.(kernel.Holder); ok && len(lost) > 0 {
		holder.Lost(lost)
	}
}
