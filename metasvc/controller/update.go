package controller

import (
	"cmp"
	"context"
	"math"

	"github.com/cespare/xxhash/v2"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Tx collects the locks and ops of one command.
type Tx struct {
	// State is the catalog that the command is computed from. Add does not change it.
	State *catalog.State

	locks lockSet
	ops   []catalog.Op
	found uint64 // see Found; 0 if it was not called
}

// Found declares that the command has no ops because its effect has been in place since a
// revision. Update then does not wait for later changes.
func (tx *Tx) Found(revision uint64) { tx.found = max(tx.found, revision, 1) }

// Lock declares that the command conflicts with every other command that locks key. Locks may
// be declared in any order, also after reading what they protect.
func (tx *Tx) Lock(key string) { tx.locks[xxhash.Sum64String(key)] = true }

// RLock declares that the command conflicts with commands that call Lock for key.
func (tx *Tx) RLock(key string) {
	if h := xxhash.Sum64String(key); !tx.locks[h] {
		tx.locks[h] = false
	}
}

// Add appends ops to the command.
func (tx *Tx) Add(ops ...catalog.Op) { tx.ops = append(tx.ops, ops...) }

// Ops returns the ops added so far. The result must not be modified.
func (tx *Tx) Ops() []catalog.Op { return tx.ops }

// Outcome returns the catalog as the ops added so far would leave it, or the error of one that it refuses.
func (tx *Tx) Outcome() (*catalog.State, error) {
	after, _, err := tx.State.Apply(tx.ops)
	return after, err
}

// Update commits the command that fn computes and returns its revision, or the revision that fn
// read if it added no ops. It returns once every process with a lease has applied that revision.
//
// After a conflict fn runs again on a newer state, so it must have no side effects. It must not
// call Update with a conflicting lock. At most one of its commands is applied. An error from fn,
// from an op or from the context's [Precondition] is returned unchanged. Nothing was changed unless the
// error is CodeUnknown.
func (c *Client) Update(ctx context.Context, fn func(tx *Tx) error) (revision uint64, err error) {
	ctx, cancel := withDeadline(ctx)
	defer cancel()

	if !c.HasLease() { // the replica may lack completed changes
		if err := c.refresh(ctx); err != nil {
			return 0, err
		}
	}

	// Catalog watchers are notified of a change before State includes it. Wait for that change,
	// because the caller may be reacting to it.
	if err := c.AwaitRevision(ctx, c.cfg.Catalog.Notified()); err != nil {
		return 0, err
	}

	precondition := preconditionOf(ctx)
	for locked := false; ; {
		tx := &Tx{State: c.State(), locks: lockSet{}}
		if err := precondition.verify(tx.State); err != nil {
			return 0, err
		}
		if err := fn(tx); err != nil {
			return 0, err
		}
		if len(tx.ops) == 0 {
			return tx.State.Revision(), c.AwaitComplete(ctx, min(cmp.Or(tx.found, math.MaxUint64), tx.State.Revision()))
		}

		if !locked {
			release, waited, err := c.locks.acquire(ctx, tx.locks)
			if err != nil {
				return 0, err
			}
			defer release()
			locked = true
			if waited {
				continue
			}
		}

		res, refused, err := c.commit(ctx, tx, true)
		switch {
		case err != nil:
			return 0, err
		case res != nil:
			precondition.noteCommit(tx)
			return res.Revision, nil
		case refused != nil:
			if _, _, err := tx.State.Apply(tx.ops); err != nil { // not caused by a concurrent change
				return 0, err
			}
		}
	}
}

// Do commits ops that do not depend on the state, and so need no locks. It waits for the other processes as Update
// does.
func (c *Client) Do(ctx context.Context, ops ...catalog.Op) (catalog.Result, error) {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	return c.do(ctx, true, ops...)
}

// Submit commits ops as Do does, but returns without waiting for the other processes to apply them. See Lagging.
func (c *Client) Submit(ctx context.Context, ops ...catalog.Op) (catalog.Result, error) {
	ctx, cancel := withDeadline(ctx)
	defer cancel()
	return c.do(ctx, false, ops...)
}

func (c *Client) do(ctx context.Context, sync bool, ops ...catalog.Op) (catalog.Result, error) {
	for {
		res, refused, err := c.commit(ctx, &Tx{State: c.State(), ops: ops}, sync)
		switch {
		case err != nil:
			return catalog.Result{}, err
		case res != nil:
			return *res, nil
		case refused != nil:
			return catalog.Result{}, refused
		}
	}
}

// commit makes one attempt to commit tx. If res and err are both nil, the command will never be applied, and the local
// replica has the commands that caused the conflict or the refusal.
func (c *Client) commit(ctx context.Context, tx *Tx, sync bool) (res *catalog.Result, refused, err error) {
	if ctx.Err() != nil {
		return nil, nil, errBusy
	}

	tracker := c.cfg.Catalog.Track()
	defer tracker.Close()

	cmd := catalog.Command{Origin: tracker.ID, Ops: tx.ops}
	resp, err := c.remote.Commit(ctx, &controllerpb.CommitRequest{
		Command: cmd.Append(nil),
		Base:    tx.State.Revision(),
		Locks:   tx.locks,
		Sync:    sync,
	})
	if err != nil {
		return nil, nil, err
	}

	c.observe(resp.Progress.GetSynced())
	if c.AwaitRevision(ctx, resp.Progress.GetRevision()) != nil {
		return nil, nil, errUnconfirmed
	}

	// The response may be to a repeated request, so only the replica knows the outcome.
	res, err = tracker.Result()
	if res != nil && sync && c.AwaitComplete(ctx, res.Revision) != nil {
		return nil, nil, errUnconfirmed
	}
	return res, resp.Refused.Err(), err
}

var (
	errBusy        = kernel.NewError(kernel.CodeUnavailable, "timed out waiting for other changes to the same object")
	errUnconfirmed = kernel.NewError(kernel.CodeUnknown, "timed out waiting for the catalog; the change may still be applied")
)

// AwaitComplete waits until every process with a lease has applied a revision. The error is
// CodeUnavailable.
func (c *Client) AwaitComplete(ctx context.Context, revision uint64) error {
	if revision <= c.synced.Load() {
		return nil
	}
	_, err := c.progress(ctx, revision)
	return err
}

// refresh waits until the local replica has all completed changes.
func (c *Client) refresh(ctx context.Context) error {
	p, err := c.progress(ctx, 0)
	if err != nil {
		return err
	}
	return c.AwaitRevision(ctx, p.Revision)
}

func (c *Client) progress(ctx context.Context, revision uint64) (*controllerpb.Progress, error) {
	p, err := c.remote.Sync(ctx, &controllerpb.SyncRequest{Revision: revision})
	if err != nil { // never CodeUnknown, because the call changes nothing
		return nil, kernel.NewError(kernel.CodeUnavailable, "the catalog has no leader")
	}
	c.observe(p.Synced)
	return p, nil
}

// Lagging waits until every process with a lease has applied a revision, which may be 0. It returns
// the processes that are fenced or have not applied some change within one lease. The error is
// CodeUnavailable.
func (c *Client) Lagging(ctx context.Context, revision uint64) ([]kernel.ProcessID, error) {
	p, err := c.progress(ctx, revision)
	var ids []kernel.ProcessID
	for _, id := range p.GetLagging() {
		ids = append(ids, kernel.ProcessID(id))
	}
	return ids, err
}

// Synced returns a revision that every process with a lease has applied.
func (c *Client) Synced() uint64 { return c.synced.Load() }

func (c *Client) observe(synced uint64) {
	for old := c.synced.Load(); old < synced && !c.synced.CompareAndSwap(old, synced); {
		old = c.synced.Load()
	}
}

// withDeadline gives a context without a deadline the default one.
func withDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, rpc.Timeout)
}

// An Updater commits commands, as [Client.Update] does.
type Updater func(ctx context.Context, fn func(*Tx) error) (revision uint64, err error)

// UpdateCopy returns an Updater whose commands change only a private copy of a catalog. It calls onApply after each
// command, never waits, and is not safe for concurrent use.
func UpdateCopy(original *catalog.State, onApply func(before, after *catalog.State, changes []catalog.Op)) Updater {
	state := original
	return func(ctx context.Context, fn func(*Tx) error) (uint64, error) {
		tx := &Tx{State: state, locks: lockSet{}}
		if err := cmp.Or(preconditionOf(ctx).verify(original), fn(tx)); err != nil {
			return 0, err
		}

		after, res, err := state.Apply(tx.ops)
		if err == nil {
			onApply(state, after, res.Changes)
			state = after
		}
		return res.Revision, err
	}
}
