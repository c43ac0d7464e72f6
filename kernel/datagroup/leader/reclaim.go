package leader

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// collectClaims runs the claim period: it waits until each process has rejoined its consumers or
// has ended.
func (l *Leader) collectClaims() {
	if !l.location.IsProcess() {
		ctx, cancel := context.WithTimeout(l.ctx, datagroup.MaxClaimPeriod)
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
	l.awaited.changed.Broadcast()
}

// awaitNodes asks every process that may have consumers. If ctx ends first, it returns the nodes
// that have not answered.
func (l *Leader) awaitNodes(ctx context.Context) (missing []string) {
	h := l.host
	answers := make(chan kernel.ProcessID)
	answered := make(map[kernel.ProcessID]bool) // false while the answer is outstanding
	hasAnswered := func(id kernel.ProcessID) bool {
		if done, asked := answered[id]; asked {
			return done
		}

		answered[id] = false
		go func() {
			h.awaitRejoins(ctx, l.location, id)
			select {
			case answers <- id:
			case <-ctx.Done():
			}
		}()
		return false
	}

	for {
		h.mu.Lock()
		advanced := h.advanced
		h.mu.Unlock()

		missing = nil
		if !hasAnswered(0) {
			missing = append(missing, "this node")
		}
		var awaited []kernel.ProcessID
		silent := true
		state := h.cfg.View.State()
		state.Processes(func(id kernel.ProcessID, node string) {
			if !h.isLocal(id) && !hasAnswered(id) {
				missing = append(missing, node)
				awaited = append(awaited, id)
				silent = silent && state.ProcessFenced(id)
			}
		})

		if len(missing) == 0 || ctx.Err() != nil {
			return missing
		}
		if answered[0] {
			l.narrowClaims(awaited, silent)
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
// holder is the result of isHolder before the join.
func (c *consumer) reclaim(held []kernel.RecordID, holder bool, to kernel.Receiver) {
	if len(held) == 0 {
		return
	}

	lost := held
	if holder {
		lost = except(held, c.Reclaim(held))
		// No other consumer has had these records, so those that are settled were acked by this one.
		if len(lost) > 0 && c.l.awaits(c.process()) {
			lost = except(lost, c.Settled(lost))
		}
	}
	if to, ok := to.(kernel.Holder); ok && len(lost) > 0 {
		to.Lost(lost)
	}
}

// except returns the records whose entry in omit is false.
func except(records []kernel.RecordID, omit []bool) (rest []kernel.RecordID) {
	for i, r := range records {
		if !omit[i] {
			rest = append(rest, r)
		}
	}
	return rest
}
