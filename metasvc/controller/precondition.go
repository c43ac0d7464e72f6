package controller

import (
	"context"
	"sync/atomic"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Precondition makes a change depend on the state of one object. [Client.Update] checks it on the state that each
// command is computed from. A command locks the object that it writes, so no other change can come between the check
// and the commit.
//
// A change may consist of several commands. The precondition applies to each of them until one has changed the object
// so that the check fails. It is safe for concurrent use.
type Precondition struct {
	check func(*catalog.State) error
	spent atomic.Bool
}

// NewPrecondition returns a precondition that holds if check returns nil. check must have no side effects.
func NewPrecondition(check func(*catalog.State) error) *Precondition {
	return &Precondition{check: check}
}

type preconditionKey struct{}

// WithPrecondition returns a context under which Update checks p, which may be nil.
func WithPrecondition(ctx context.Context, p *Precondition) context.Context {
	if p == nil {
		return ctx
	}
	return context.WithValue(ctx, preconditionKey{}, p)
}

// preconditionOf returns the precondition of a context, or nil if it has none that still applies.
func preconditionOf(ctx context.Context) *Precondition {
	p, ok := ctx.Value(preconditionKey{}).(*Precondition)
	if !ok || p.spent.Load() {
		return nil
	}
	return p
}

// CheckPrecondition returns the error of a context's precondition, if that does not hold now. It is for a change that acts
// outside the catalog before its first command.
func (c *Client) CheckPrecondition(ctx context.Context) error {
	return preconditionOf(ctx).verify(c.State())
}

// verify returns the error of a precondition that does not hold. p may be nil.
func (p *Precondition) verify(state *catalog.State) error {
	if p == nil {
		return nil
	}
	return p.check(state)
}

// noteCommit ends the precondition if a committed command has made it false. p may be nil.
func (p *Precondition) noteCommit(tx *Tx) {
	if p == nil {
		return
	}
	if after, err := tx.Outcome(); err != nil || p.check(after) != nil {
		p.spent.Store(true)
	}
}
