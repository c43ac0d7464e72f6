package leader

import (
	"context"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// checkPartitions returns CodeNotFound unless the store has the partitions that a request expects. The caller would
// otherwise mistake a part of the share group for the whole.
func (l *Leader) checkPartitions(g *shareGroup, expected []int32) error {
	if len(expected) == 0 {
		return nil
	}
	stored, _ := l.store.Topic(g.topic)
	if missing := missingPartitions(slices.Clone(expected), stored); len(missing) > 0 {
		return kernel.Errorf(kernel.CodeNotFound, "topic", g.addr.Topic, "partition %d is not in %v", missing[0], l.location)
	}
	return nil
}

// checkSpread refuses a consumer that needs one leader for all partitions of a spread topic.
func (l *Leader) checkSpread(g *shareGroup, o *kernel.ConsumerOptions) error {
	switch topic, _ := l.spec(g); {
	case topic == nil || topic.Spread == nil:
	case o.Exclusive:
		return topic.ErrNeedsOneLeader(metacache.QueueName(g.addr), "an exclusive consumer")
	case o.Replay.Applies(l.queueType(g)):
		return topic.ErrNeedsOneLeader(metacache.QueueName(g.addr), "a consumer with x-stream-offset")
	}
	return nil
}

// needsOneLeader reports whether a share group has a consumer that checkSpread would refuse.
func (l *Leader) needsOneLeader(g *shareGroup) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range g.consumers { // an exclusive consumer is the only one that is counted
		if c.counted {
			return c.req.Options.Exclusive || len(g.readers) > 0
		}
	}
	return len(g.readers) > 0
}

// A shovel keeps the order of each partition. On an ordinary topic its consumer ends with the leader's term, and so do
// its deliveries. On a spread topic the deliveries outlive the consumer: other leaders keep them for its node, and a new
// leader waits for its claims. Both would give later records to the shovel's next consumer.
//
// The invariant is that a shovel has one consumer at a time in each data group. The next one joins only
// when the previous one has left, and can no longer rejoin.

// isSpreadShovel reports whether a consumer is that of a shovel on a spread topic. The connection ID of such a consumer
// names only a process, so a client cannot pose as a shovel.
func isSpreadShovel(req *datagroup.JoinRequest) bool {
	onlyProcess := req.Connection != 0 && uint32(req.Connection) == 0
	return onlyProcess && strings.HasPrefix(req.Options.Tag, metacache.ShovelPrefix)
}

// awaitPreviousShovel waits until no earlier consumer of the shovel with a tag holds records or may claim
// them. The error is CodeUnavailable.
func (l *Leader) awaitPreviousShovel(ctx context.Context, g *shareGroup, tag string) error {
	if err := l.awaitHolders(ctx, g); err != nil {
		return err
	}

	for {
		left := l.shovelLeft.Wait()
		if !l.hasShovel(g, tag) {
			return nil
		}
		if err := l.await(ctx, left, "the shovel's previous consumer to leave"); err != nil {
			return err
		}
	}
}

// hasShovel reports whether a share group has a consumer of the shovel with a tag, even a suspended one.
func (l *Leader) hasShovel(g *shareGroup, tag string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for c := range g.consumers {
		if c.req.Options.Tag == tag && isSpreadShovel(&c.req) {
			return true
		}
	}
	return false
}
