package leader

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
)

// checkPartitions returns CodeNotFound unless the store has the partitions that a request expects.
// The caller would otherwise take a part of the share group for the whole.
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
