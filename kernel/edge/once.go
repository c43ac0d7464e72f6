package edge

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// calls are the calls of a connection that are under way. Its connection's mutex guards it.
type calls struct {
	last uint64
	open []uint64 // ascending
}

func (c *Conn) beginCall() broker.Call {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls.last++
	c.calls.open = append(c.calls.open, c.calls.last)
	return broker.Call{Conn: c.info.Token, ID: c.calls.last, Below: c.calls.open[0]}
}

func (c *Conn) endCall(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls.open = slices.DeleteFunc(c.calls.open, func(open uint64) bool { return open == id })
}

// doOnce is do for what is not to be done twice, as somebody else may have undone it in
// between. It is not for what is in the connection's memory: that is made anew with the
// next link, whatever the call has come to.
func (c *Conn) doOnce(ctx context.Context, fn func(context.Context, *link) error) error {
	call := c.beginCall()
	defer c.endCall(call.ID)
	return c.do(ctx, func(l *link) error {
		err := fn(broker.WithCall(ctx, call), l)
		// A refusal that was heard is not asked for again: what was missing may have come.
		call.Retry = call.Retry && kernel.Unserved(err) || kernel.CodeOf(err) == kernel.CodeUnknown
		return err
	})
}

// doDurable is doOnce, or do if it is about what the connection's memory has.
func (c *Conn) doDurable(ctx context.Context, has func(*memory) bool, fn func(context.Context, *link) error) error {
	c.mu.Lock()
	here := has(&c.memory)
	c.mu.Unlock()
	if here {
		return c.do(ctx, func(l *link) error { return fn(ctx, l) })
	}
	return c.doOnce(ctx, fn)
}
