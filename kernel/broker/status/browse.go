package status

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/sharegroup"
)

// Browser reads the log of a topic of any kind without consuming from it.
type Browser struct {
	groups   *datagroup.Client
	router   *rpc.Router
	topic    *kernel.Topic
	group    string
	revision uint64
	version  version.Number // of the cluster
}

// Browse opens the topic that addr names. The user needs the permissions to consume from the
// topic. addr.Group is used only by States and need not exist. Errors: CodeNotFound,
// CodeAccessRefused, CodeLocked (another connection's exclusive queue).
func (s *Service) Browse(c *topology.Client, addr kernel.ShareGroupAddress) (*Browser, error) {
	if err := c.AllowTopic(addr.Kind, addr.Topic); err != nil {
		return nil, err
	}
	if addr.Kind == kernel.Plain { // the log includes acknowledged messages, as in a Kafka fetch
		if err := c.Allow(kernel.Read, topology.KindTopic, addr.Topic); err != nil {
			return nil, err
		}
	}
	topic, err := c.TopicOf(addr)
	if err != nil {
		return nil, err
	}
	return &Browser{
		groups:   s.cfg.Groups,
		router:   s.cfg.Router,
		topic:    topic.Topic,
		group:    addr.Group,
		revision: s.cfg.View.Revision(),
		version:  s.cfg.View.State().Version(),
	}, nil
}

// Partitions returns the number of partitions.
func (b *Browser) Partitions() int32 { return b.topic.Partitions }

// Read is datagroup.Client.Browse for a partition of the topic.
func (b *Browser) Read(
	ctx context.Context,
	partition int32,
	from kernel.Position,
	fn func(*kernel.View) bool,
) (next int64, err error) {
	if partition < 0 || partition >= b.Partitions() {
		return 0, kernel.Errorf(kernel.CodeNotFound, "topic", b.topic.Name, "partition %d does not exist", partition)
	}
	return b.groups.Browse(ctx, b.topic.LocationOf(partition),
		datagroup.Partition{Topic: b.topic.ID, Index: partition}, b.revision, from, fn)
}

// StateSettled is the state of a record that was acknowledged, rejected, expired or discarded.
const StateSettled = string(sharegroup.RecordSettled)

// StateUnacked is the state of a record that a consumer holds, or whose dead letter waits for its target.
const StateUnacked = string(sharegroup.RecordUnacked)

// States returns the sharegroup.RecordState of each offset in the group passed to Browse. It returns
// nil if that is unknown, if there is no such group, or if it is a stream, which is never settled.
func (b *Browser) States(ctx context.Context, partition int32, offsets []int64) []string {
	states, _ := b.groups.ShareGroup(b.topic, b.group, 0, b.revision).States(ctx, partition, offsets)
	return states
}
