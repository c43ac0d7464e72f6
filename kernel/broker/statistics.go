package broker

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// Backlog is the size and age of unconsumed messages.
type Backlog = placement.Backlog

// QueueBacklog measures the ready and unacknowledged messages of a listed queue. It may
// read from disk, so listings call it only for the rows that they show.
func (b *Broker) QueueBacklog(q *QueueStatus) Backlog {
	return b.storeOf(q.Volatile).Backlog(q.id)
}

// exchangeCounters counts the publishes to one exchange. Cached routes point at it.
type exchangeCounters struct{ in, out atomic.Uint64 }

func (c *exchangeCounters) count(matched int) {
	c.in.Add(1)
	c.out.Add(uint64(matched))
}

// exchangeTraffic maps the names of a tenant's exchanges to their *exchangeCounters.
type exchangeTraffic struct{ sync.Map }

func (t *exchangeTraffic) of(exchange string) *exchangeCounters {
	c, ok := t.Load(exchange)
	if !ok {
		c, _ = t.LoadOrStore(strings.Clone(exchange), new(exchangeCounters))
	}
	return c.(*exchangeCounters)
}

// ExchangeTraffic counts the publishes to an exchange since this node became the leader.
type ExchangeTraffic struct {
	In  uint64 // messages published to the exchange
	Out uint64 // copies routed to queues and subscribers
}

// ExchangeTraffic returns the counters of an exchange. MQTT publishes count towards
// amq.topic.
func (b *Broker) ExchangeTraffic(tenant, exchange string) (traffic ExchangeTraffic) {
	if t, ok := b.tenant(tenant); ok {
		if v, ok := t.traffic.Load(exchange); ok {
			c := v.(*exchangeCounters)
			traffic = ExchangeTraffic{In: c.in.Load(), Out: c.out.Load()}
		}
	}
	return traffic
}

// channelQueries limits how many connections are asked for their channels at once. Each
// query of a connection on another node is a round trip.
const channelQueries = 64

// ChannelCount returns the number of open channels on all connections.
func (b *Broker) ChannelCount() int {
	b.mu.Lock()
	conns := b.connections()
	b.mu.Unlock()
	var total atomic.Int64
	var remote errgroup.Group
	remote.SetLimit(channelQueries)
	for _, c := range conns {
		count := func() error {
			total.Add(int64(len(c.about.Channels.Channels())))
			return nil
		}
		switch {
		case c.about.Channels == nil:
		case c.about.Node == "":
			_ = count()
		default:
			remote.Go(count)
		}
	}
	_ = remote.Wait() // count never fails
	return int(total.Load())
}

// ConsumerLag holds the committed offsets of a consumer group.
type ConsumerLag struct {
	Name       string
	Partitions []PartitionLag // by topic and partition
}

// PartitionLag is a consumer group's position in one partition.
type PartitionLag struct {
	Topic      string
	Partition  int32
	Start, End int64
	Committed  int64
	Lag        int64 // retained records from Committed on

	log *placement.Partition
}

// Backlog measures the records that the group has not committed. It may read from disk.
func (p *PartitionLag) Backlog() Backlog {
	if p.Lag == 0 || p.log == nil {
		return Backlog{}
	}
	return p.log.Backlog(p.End - p.Lag)
}

// ConsumerLags lists the consumer groups of a tenant by name.
func (b *Broker) ConsumerLags(tenant string) ([]ConsumerLag, error) {
	return b.consumerLags(tenant, []byte(offsetPrefix+tenant+"\x00"))
}

// ConsumerLag returns one consumer group. Errors: CodeNotFound.
func (b *Broker) ConsumerLag(tenant, name string) (ConsumerLag, error) {
	list, err := b.consumerLags(tenant, offsetKey(tenant, name))
	if err != nil {
		return ConsumerLag{}, err
	}
	if len(list) == 0 || list[0].Name != name {
		return ConsumerLag{}, kernel.Errorf(kernel.CodeNotFound, KindGroup, name, "no queue or group '%s' in vhost '%s'", name, tenant)
	}
	return list[0], nil
}

// consumerLags reads the committed offsets whose keys start with prefix.
func (b *Broker) consumerLags(tenant string, prefix []byte) (list []ConsumerLag, err error) {
	t, ok := b.tenant(tenant)
	if !ok {
		return nil, nil
	}
	table := t.table.Load()
	err = b.durable.Iterate(prefix, func(key, value []byte) error {
		name, rest, _ := bytes.Cut(key[len(offsetPrefix)+len(tenant)+1:], []byte{0})
		o, err := readOffset(rest, value)
		if err != nil {
			return err
		}
		topic, ok := table.TopicByID(o.Topic)
		if !ok || o.Partition < 0 || int(o.Partition) >= len(topic.Parts) {
			return nil
		}
		p := PartitionLag{Topic: topic.Name, Partition: o.Partition, Committed: o.Offset}
		if p.log, err = b.storeOf(topic.Volatile).Partition(placement.PartitionID(topic.Parts[o.Partition])); err != nil {
			return nil // the topic is being deleted
		}
		p.Start, p.End = p.log.Bounds()
		p.Lag = max(p.End-max(o.Offset, p.Start), 0)
		if len(list) == 0 || list[len(list)-1].Name != string(name) {
			list = append(list, ConsumerLag{Name: string(name)})
		}
		g := &list[len(list)-1]
		g.Partitions = append(g.Partitions, p)
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list the consumer groups of %q: %w", tenant, err)
	}
	for _, g := range list {
		slices.SortFunc(g.Partitions, func(x, y PartitionLag) int {
			return cmp.Or(cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
		})
	}
	return list, nil
}

// ResetOffsets commits a position for a consumer group in every partition of the topics
// for which it has offsets; if only is not empty, just in that one. It needs read
// permission on the group and the topics. The caller must ensure that the group has no
// members, which would overwrite the offsets.
// Errors: CodeNotFound, CodeInvalid, CodeAccessRefused.
func (c *Conn) ResetOffsets(ctx context.Context, group, only string, to kernel.Position) error {
	if to.Value < 0 {
		return kernel.Errorf(kernel.CodeInvalid, "position", "", "the position must be start, end, or a non-negative offset or time")
	}
	current, err := c.Offsets(group)
	if err != nil {
		return err
	}
	var commits []OffsetCommit
	done := map[kernel.TopicID]bool{}
	for _, o := range current {
		topic, ok := c.tenant.table.Load().TopicByID(o.Topic)
		if !ok || done[o.Topic] || only != "" && topic.Name != only {
			continue
		}
		done[o.Topic] = true
		if err := c.allow(kernel.Read, KindTopic, topic.Name); err != nil {
			return err
		}
		offsets, err := c.b.storeOf(topic.Volatile).Offsets(o.Topic, to)
		if err != nil {
			return err
		}
		for partition, offset := range offsets {
			commits = append(commits, OffsetCommit{Topic: o.Topic, Partition: partition, Offset: offset, LeaderEpoch: -1})
		}
	}
	if len(commits) == 0 && len(current) > 0 {
		return kernel.Errorf(kernel.CodeNotFound, KindGroup, group, "group '%s' has no offsets in topic '%s'", group, only)
	}
	if len(commits) == 0 {
		return kernel.Errorf(kernel.CodeNotFound, KindGroup, group, "no queue or group '%s' in vhost '%s'", group, c.tenant.name)
	}
	return c.CommitOffsets(ctx, group, commits)
}
