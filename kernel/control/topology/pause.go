package topology

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// PauseQueue stops or resumes the delivery of a queue or share group. Publishes and
// acknowledgements continue. It requires the configure permission. Errors: CodeNotFound,
// CodeAccessRefused, CodeLocked (another connection's exclusive queue), CodeInvalid (a stream).
func (c *Client) PauseQueue(name string, paused bool) error {
	addr, err := c.Address(name)
	if err = cmp.Or(err, c.AllowOperation(kernel.OpAlter, KindQueue, name)); err != nil {
		return err
	}

	return c.call(func(ctx context.Context) error {
		g, err := c.group(ctx, name, addr)
		if err != nil {
			return err
		}
		if paused && metacache.QueueType(g.topic, g.ShareGroup) == kernel.Stream {
			return kernel.Errorf(kernel.CodeInvalid, "queue", name,
				"stream '%s' cannot be paused, because its consumers read the log on their own", name)
		}

		err = c.s.update(ctx, c.tenant, func(ch *change) error {
			current, ok := ch.current(g)
			if !ok {
				return errClosed
			}
			if next := *current.ShareGroup; next.Paused != paused {
				next.Paused = paused
				ch.add(catalog.PutShareGroup{Group: next})
			}
			return nil
		})

		if err == nil {
			c.s.syncTopic(ctx, g.topic)
		}
		if paused {
			return c.Audited("queue.pause", name, err)
		}
		return c.Audited("queue.resume", name, err)
	})
}
