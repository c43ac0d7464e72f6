package coordinator

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
)

// The metadata of a consumer group is its whole state except for timers. docs/internals/formats/kv.md describes the
// format. The first byte, consumerMetadataVersion, distinguishes it from the metadata of a classic group.
const consumerMetadataVersion = 2

// maxPartitionIndex limits partition counts and indexes when decoding.
const maxPartitionIndex = 1 << 20

func isConsumerMetadata(b []byte) bool { return len(b) > 0 && b[0] == consumerMetadataVersion }

// appendMetadata appends the encoding of the group.
func (g *consumerGroup) appendMetadata(b []byte) []byte {
	b = appendUint(append(b, consumerMetadataVersion), uint64(g.epoch))
	b = appendUint(b, uint64(len(g.names)))
	position := make(map[TopicID]uint64, len(g.names))
	for i, id := range slices.SortedFunc(maps.Keys(g.names), compareIDs) {
		position[id] = uint64(i)
		b = appendBytes(append(b, id[:]...), g.names[id])
	}
	b = appendUint(b, uint64(len(g.members)))
	for _, c := range g.members {
		b = c.appendMetadata(b, position, g.limits)
	}
	return b
}

func (c *consumer) appendMetadata(b []byte, position map[TopicID]uint64, limits *Limits) []byte {
	for _, s := range []string{c.id, c.instance, c.rack, c.clientID, c.clientHost, c.assignor, c.subscription.Regex} {
		b = appendBytes(b, s)
	}
	for _, n := range []int64{
		c.session.Milliseconds(),
		limits.storedRebalance(c.rebalance).Milliseconds(),
		int64(c.epoch),
		int64(c.previousEpoch),
		int64(c.oldestEpoch),
	} {
		b = appendUint(b, uint64(n))
	}

	b = kbin.AppendBool(b, c.away)
	b = appendUint(b, uint64(len(c.subscription.Names)))
	for _, name := range c.subscription.Names {
		b = appendBytes(b, name)
	}

	b = appendUint(b, uint64(len(c.topics)))
	for _, t := range c.topics {
		b = appendUint(appendUint(b, position[t.ID]), uint64(t.Partitions))
	}

	for _, set := range [][]Partition{c.target, c.assigned, c.revoking} {
		b = appendUint(b, uint64(len(set)))
		for _, p := range set {
			b = appendUint(appendUint(b, position[p.Topic]), uint64(p.Index))
		}
	}
	return appendProtocols(b, c.protocols)
}

// decodeConsumerGroup decodes and validates the metadata of a consumer group. The result does not
// alias b, and must be started before it is used.
func decodeConsumerGroup(b []byte) (*consumerGroup, error) {
	r := newReader(b[1:])
	g := newConsumerGroup(nil, nil)
	g.epoch = int32(r.upTo(maxRestored))

	topics := make([]Topic, r.countOf(len(TopicID{})))
	for i := range topics {
		t := &topics[i]
		copy(t.ID[:], r.Span(len(t.ID)))
		t.Name = readText(r)
		g.names[t.ID] = t.Name
	}

	const least = 19 // smallest encoding of a member, in bytes
	for n := r.countOf(least); n > 0 && !r.failed(); n-- {
		g.members = append(g.members, readConsumer(r, topics))
	}

	if err := r.done(); err != nil {
		return nil, fmt.Errorf("%w: %w", errBadMetadata, err)
	}
	return g, g.index()
}

func readConsumer(r *reader, topics []Topic) *consumer {
	c := &consumer{}
	for _, s := range []*string{&c.id, &c.instance, &c.rack, &c.clientID, &c.clientHost, &c.assignor, &c.subscription.Regex} {
		*s = readText(r)
	}

	for _, d := range []*time.Duration{&c.session, &c.rebalance} {
		*d = time.Duration(r.upTo(math.MaxInt32)) * time.Millisecond
	}
	for _, epoch := range []*int32{&c.epoch, &c.previousEpoch, &c.oldestEpoch} {
		*epoch = int32(r.upTo(maxRestored))
	}

	c.away = r.Bool()
	for range r.countOf(1) {
		c.subscription.Names = append(c.subscription.Names, readText(r))
	}

	readTopic := func() Topic {
		if i := r.upTo(math.MaxInt32); i < len(topics) {
			return topics[i]
		}
		r.fail("topic index")
		return Topic{}
	}

	const least = 2 // smallest encoding of a topic or a partition, in bytes
	for range r.countOf(least) {
		t := readTopic()
		t.Partitions = int32(r.upTo(maxPartitionIndex))
		c.topics = append(c.topics, t)
	}

	c.resolved = c.topics
	for _, set := range []*[]Partition{&c.target, &c.assigned, &c.revoking} {
		for range r.countOf(least) {
			*set = append(*set, Partition{readTopic().ID, int32(r.upTo(maxPartitionIndex))})
		}
		*set = toSet(*set)
	}
	c.protocols = readProtocols(r)
	return c
}

// index fills the lookup tables of a decoded group. It returns an error if the group violates an
// invariant.
func (g *consumerGroup) index() error {
	targeted := map[Partition]bool{}
	for _, c := range g.members {
		if c.id == "" || g.byID[c.id] != nil || c.epoch > g.epoch || c.session <= 0 {
			return fmt.Errorf("%w: member %q is repeated or invalid", errBadMetadata, c.id)
		}

		g.byID[c.id] = c
		for _, p := range slices.Concat(c.assigned, c.revoking) {
			if g.owners[p].member != nil {
				return fmt.Errorf("%w: partition %d of %q has two owners", errBadMetadata, p.Index, g.names[p.Topic])
			}
			g.owners[p] = ownership{member: c, since: cmp.Or(c.oldestEpoch, g.epoch)}
		}

		for _, p := range c.target {
			if targeted[p] {
				return fmt.Errorf("%w: partition %d of %q is in two targets", errBadMetadata, p.Index, g.names[p.Topic])
			}
			targeted[p] = true
		}
	}
	return nil
}

// start makes a decoded group ready for use. Session timeouts start at seen, and rebalance timeouts at now.
func (g *consumerGroup) start(limits *Limits, out *outbox, seen, now time.Time) {
	g.limits = limits
	g.outbox = out
	for _, c := range g.members {
		g.enterGroupEpoch(c)
		c.seen = seen
		if len(c.revoking) > 0 {
			c.deadline = now.Add(c.rebalance)
		}
	}
	g.measure()
}
