package leader

import (
	"bytes"
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// deleteKeys and deleteBytes limit one commit of deletions, because publishes queue behind it.
	deleteKeys  = 500
	deleteBytes = 256 << 10
	// maxSweepRetry is the longest pause after a failed sweep.
	maxSweepRetry = time.Minute
)

// DeleteKeys deletes the keys that start with prefix and that match accepts; a nil match accepts all.
// It uses bounded memory and several commits, so it can fail after some deletions. The arguments of
// match are valid only during the call. A key that is written again after match has accepted it may
// be deleted, so match must accept only keys whose owner no longer exists.
func (l *Leader) DeleteKeys(ctx context.Context, prefix []byte, match func(key, value []byte) bool) error {
	for from := prefix; from != nil; {
		var deletions []kernel.KV
		var next []byte
		size := 0
		err := l.store.IterateFrom(prefix, from, func(key, value []byte) error {
			if len(deletions) == deleteKeys || size >= deleteBytes {
				next = bytes.Clone(key)
				return kv.ErrStop
			}
			if match == nil || match(key, value) {
				deletions = append(deletions, kernel.KV{Key: bytes.Clone(key)})
				size += len(key)
			}
			return ctx.Err()
		})
		if err != nil || len(deletions) == 0 {
			return err
		}

		commit, cancel := context.WithTimeout(ctx, rpc.Timeout)
		err = l.Put(commit, deletions)
		cancel()
		if err != nil {
			return err
		}
		from = next
	}
	return nil
}

// Sweeper removes state whose owner has been deleted, in each data group that this node leads. It
// sweeps at the start of a term, after Wake, and again after a failure. It is safe for concurrent use.
type Sweeper struct {
	terms *Terms[*sweepTerm]
}

type sweepTerm struct {
	ctx    context.Context
	leader *Leader
	due    chan struct{}
}

// NewSweeper returns a sweeper for the leaders of h, except that of the in-memory group. It must be called before h
// leads a group. After Wake, the sweeper waits for pause before it calls sweep, so that one sweep covers many deletions.
// what names the state in the log.
func NewSweeper(h *Host, what string, pause time.Duration, sweep func(context.Context, *Leader) error) *Sweeper {
	open := func(ctx context.Context, l *Leader) *sweepTerm { return &sweepTerm{ctx, l, make(chan struct{}, 1)} }
	task := RetriedTask("cleanup", "The node cannot delete "+what)
	task.Expiry = 0 // its successes are reported

	run := func(t *sweepTerm) {
		retry := wakeup.Backoff{Min: pause, Max: max(pause, maxSweepRetry)}
		for {
			for err := sweep(t.ctx, t.leader); err != nil; err = sweep(t.ctx, t.leader) {
				t.leader.Tasks().Report(task, err)
				if !retry.Wait(t.ctx) {
					return
				}
				h.cfg.Logger.Warn().Err(err).Uint32("data_group", t.leader.location.Group).
					Msgf("failed to delete %s, which use disk space; trying again", what)
			}

			t.leader.Tasks().Report(task, nil)
			retry.Reset()
			select {
			case <-t.due:
			case <-t.ctx.Done():
			}

			if !wakeup.Sleep(t.ctx, pause) {
				return
			}
		}
	}
	return &Sweeper{NewTerms(h, TermConfig[*sweepTerm]{Open: open, Run: run})}
}

// Wake reports that an owner may have been deleted. It does not block.
func (s *Sweeper) Wake() {
	for t := range s.terms.All() {
		wakeup.Signal(t.due)
	}
}

// Close stops the sweeps and waits for them.
func (s *Sweeper) Close() { s.terms.Close() }
