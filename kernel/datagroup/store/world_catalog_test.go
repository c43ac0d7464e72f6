package store

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// hear applies catalog commands on this node up to revision. Nodes do so at different
// times, so they apply the same data entry with different catalog states.
func (n *worldReplica) hear(revision int) {
	for k := int(n.knows.Revision()); k < min(revision, len(n.w.catalog)); k++ {
		next, _, err := n.knows.Apply([]catalog.Op{n.w.catalog[k]})
		if err != nil {
			n.w.failf("node %d: command %d of the catalog: %v", n.i, k, err)
			return
		}
		n.knows = next
	}
	if n.w.rng.Intn(4) == 0 {
		n.knew = n.knows
	}
}

// declare appends a catalog command and brings this node's catalog up to date.
func (n *worldReplica) declare(op catalog.Op) {
	n.w.catalog = append(n.w.catalog, op)
	n.hear(len(n.w.catalog))
}

// retentionOf returns a topic's retention from this node's catalog.
func (n *worldReplica) retentionOf(id kernel.TopicID) (kernel.Retention, bool) {
	t, ok := n.knows.TopicByID(id)
	if !ok {
		return kernel.Retention{}, false
	}
	return t.Retention, true
}

// churn purges a group, or creates, changes or drops a topic that only the replica
// comparison checks. Like the broker, it updates the catalog before the data group.
func (n *worldReplica) churn() {
	if !n.serves() {
		return
	}
	id := topicN(byte(100 + n.w.rng.Intn(4)))
	put := catalog.PutTopic{Topic: kernel.Topic{
		ID:         id,
		Tenant:     "/",
		Name:       id.String(),
		Partitions: 1,
		Retention: kernel.Retention{
			Age:   time.Duration(1+n.w.rng.Intn(24)) * time.Hour,
			Dedup: time.Duration(n.w.rng.Intn(3)) * time.Hour,
		},
	}}

	var body []byte
	switch n.w.rng.Intn(5) {
	case 0:
		n.declare(put)
		keep, _ := n.retentionOf(id)
		body = fsm.CreatePartitionsCommand(id, []PartitionSpec{{Retention: keep}}, n.knows.Revision())
	case 1:
		n.declare(put)
		keep, _ := n.retentionOf(id)
		body = fsm.SetRetentionCommand(id, keep, n.knows.Revision())
	case 2:
		body = fsm.CreateShareGroupCommand(ShareGroupSpec{
			Address:   kernel.QueueAddress("/", "d"),
			Topic:     id,
			FromStart: true,
		}, n.knows.Revision())
	case 3:
		n.declare(catalog.DropTopic{ID: id})
		body = fsm.DropTopicCommand(id, n.knows.Revision())
	default:
		n.purge(n.w.truth.groups[n.w.rng.Intn(len(n.w.truth.groups))])
		return
	}
	n.g.prop.command(body) //nolint:errcheck // fails without leadership
}

// purge archives the ready records of g.
func (n *worldReplica) purge(g *worldShareGroup) {
	sg := n.g.shareGroup(g.id)
	if sg == nil || g.dying {
		return // the model expects a dead letter, and a purge creates none
	}
	sg.topic.shard.call(func() {
		if term := sg.topic.shard.term; term != 0 {
			g.purged[term] = true
			sg.topic.shard.purge(sg) //nolint:errcheck // fails without leadership
		}
	})
}
