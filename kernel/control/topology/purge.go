package topology

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// PurgeQueue discards the ready records of a queue's group and returns their number. They stay
// readable until retention deletes them. If messages wait behind a Kafka transaction that does not
// end within purgeWait, it discards nothing and returns CodePrecondition. The messages that are
// scheduled for a quorum queue are discarded too, but are not in the number.
func (c *Client) PurgeQueue(_ context.Context, name string) (purged int64, err error) {
	err = c.withPurgeable(name, func(ctx context.Context, g shareGroup, below map[int32]int64) error {
		n, err := c.purgeAll(ctx, name, g, below)
		purged += n
		return err
	})
	return purged, err
}

// PurgeQueueAtMost is PurgeQueue, but its number includes the scheduled messages. If that would exceed most, it discards
// nothing and returns ErrDiscardLimit. Only a queue in several data groups may have been purged in some of them by then.
// With AnyNumber, the number omits the scheduled messages if Service.CountScheduled does not know them.
func (c *Client) PurgeQueueAtMost(name string, most int64) (purged int64, err error) {
	err = c.withPurgeable(name, func(ctx context.Context, g shareGroup, below map[int32]int64) (err error) {
		var n int64
		if most == AnyNumber {
			scheduled, _ := c.s.CountScheduled(ctx, g.Address)
			n, err = c.purgeAll(ctx, name, g, below)
			n += scheduled
		} else {
			n, err = c.purgeAtMost(ctx, name, g, below, most-purged)
		}
		purged += n
		return err
	})
	return purged, err
}

// purgeAll discards the messages below some offsets and the scheduled ones, and returns the number of the former.
func (c *Client) purgeAll(ctx context.Context, name string, g shareGroup, below map[int32]int64) (int64, error) {
	if err := c.purgeScheduled(ctx, g); err != nil {
		return 0, err
	}
	n, err := c.s.ops(g).Purge(ctx, below)
	return n, c.Audited("queue.purge", name, err)
}

// purgeAtMost is purgeAll with a limit, and returns the number of all discarded messages.
func (c *Client) purgeAtMost(ctx context.Context, name string, g shareGroup, below map[int32]int64, most int64) (int64, error) {
	scheduled, err := c.scheduledAtMost(ctx, g, most)
	if err != nil {
		return 0, err
	}
	if scheduled > most {
		return 0, ErrDiscardLimit
	}

	n, isOverLimit, err := c.s.ops(g).PurgeAtMost(ctx, below, most-scheduled)
	if isOverLimit {
		return n, ErrDiscardLimit
	}
	if err == nil && scheduled > 0 { // otherwise it could take only messages that were scheduled after the count
		if err = c.purgeScheduled(ctx, g); err == nil {
			n += scheduled
		}
	}
	return n, c.Audited("queue.purge", name, err)
}

// withPurgeable calls fn with a queue that the user may purge, and with the result of purgeLimits.
func (c *Client) withPurgeable(name string, fn func(_ context.Context, _ shareGroup, below map[int32]int64) error) error {
	return c.withQueue(name, func(ctx context.Context, g shareGroup) error {
		if metacache.QueueType(g.topic, g.ShareGroup) == kernel.Stream {
			return kernel.Errorf(kernel.CodeNotImplemented, "queue", name,
				"queue.purge not supported by stream queues queue '%s' in vhost '%s'", name, c.tenant.Name())
		}
		if err := c.Enforce(c.Rights().UnlessQueueDenied(kernel.OpDelete, metacache.QueueName(g.Address))); err != nil {
			return err
		}

		below, err := c.purgeLimits(ctx, name, g)
		if err != nil {
			return err
		}
		return fn(ctx, g, below)
	})
}

// purgeWait is how long a purge waits for the transactions that have messages behind them, and
// purgePoll how often it looks.
const (
	purgeWait = 2 * time.Second
	purgePoll = 20 * time.Millisecond
)

// purgeLimits returns, for each partition, a stable offset that is above all messages that were confirmed before the
// call. It waits up to purgeWait for open transactions to end.
func (c *Client) purgeLimits(ctx context.Context, name string, g shareGroup) (map[int32]int64, error) {
	below := make(map[int32]int64)
	for deadline := time.Now().Add(purgeWait); ; {
		progress, err := c.s.ops(g).Progress(ctx)
		if err != nil {
			return nil, err
		}

		stable := true
		for _, p := range progress {
			if _, ok := below[p.Partition]; !ok {
				below[p.Partition] = max(p.End, p.WaitingEnd)
			}
			stable = stable && p.End >= below[p.Partition]
		}
		if stable {
			return below, nil
		}
		if time.Now().After(deadline) || !wakeup.Sleep(ctx, purgePoll) {
			return nil, kernel.Errorf(kernel.CodePrecondition, "queue", name,
				"queue '%s' in vhost '%s' has messages behind an open Kafka transaction; end or abort it first",
				name, c.tenant.Name())
		}
	}
}
