package store

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
)

// Batch proposes changes to topics and share groups without waiting for each, so that they share commits. They apply in
// order but not atomically, and each may safely be repeated. A revision argument is the catalog revision from which a
// change was derived. A Batch is not safe for concurrent use.
type Batch struct {
	g        *Replica
	term     uint64
	commands []batchCommand
	limited  []kernel.TopicID // topics whose limits change
	err      error
}

type batchCommand struct {
	body   []byte
	topics []kernel.TopicID // see changes
	result <-chan fsm.CommandResult
}

// NewBatch returns an empty batch that fails unless this node leads in term.
func (rep *Replica) NewBatch(term uint64) *Batch { return &Batch{g: rep, term: term} }

func (b *Batch) add(body []byte, topics ...kernel.TopicID) {
	b.commands = append(b.commands, batchCommand{body: body, topics: topics})
}

// CreatePartitions creates those of the given partitions that do not exist yet.
func (b *Batch) CreatePartitions(topic *kernel.Topic, indexes []int32, r kernel.Retention, revision uint64) {
	specs := make([]PartitionSpec, len(indexes))
	for i := range specs {
		specs[i] = PartitionSpec{Index: indexes[i], Retention: r}
	}
	b.add(fsm.CreatePartitionsCommand(topic.ID, specs, revision))
}

// SetRetention replaces the retention of a topic, unless a higher revision was applied.
func (b *Batch) SetRetention(topic kernel.TopicID, r kernel.Retention, revision uint64) {
	b.add(fsm.SetRetentionCommand(topic, r, revision), topic)
}

// DropTopic removes a topic with its share groups. Consumers get Ended and readers
// CodeDropped. Later appends to it are confirmed and discarded.
func (b *Batch) DropTopic(topic kernel.TopicID, revision uint64) {
	b.add(fsm.DropTopicCommand(topic, revision))
}

// CreateShareGroup creates a share group, unless its topic has one of that name. It may read the
// log to resolve the start position.
func (b *Batch) CreateShareGroup(spec ShareGroupSpec, revision uint64) {
	body, err := b.g.createCommand(spec, revision)
	if err != nil {
		b.err = err
		return
	}
	b.add(body, changedTopics(&spec)...)
	if spec.Limits != nil {
		b.limited = append(b.limited, spec.Topic)
	}
}

// Configure sets whether a share group is an owner, which keeps its unsettled records from being deleted. It also sets
// the group's limits, unless a higher revision was applied. Excess records are dropped immediately; a new TTL applies
// only to later records, unless the group was provisional.
func (b *Batch) Configure(info ShareGroupInfo, owner bool, l kernel.Limits, revision uint64) {
	if err := checkLimits(&l); err != nil {
		b.err = err
		return
	}
	if owner != info.Spec.Owner {
		b.add(fsm.SetOwnerCommand(info.ID, owner), info.Spec.Topic)
	}
	b.add(fsm.SetLimitsCommand(info.ID, &l, revision))
	b.limited = append(b.limited, info.Spec.Topic)
}

// DropShareGroup removes a share group. Its consumers get Ended.
func (b *Batch) DropShareGroup(id ShareGroupID, revision uint64) {
	b.add(fsm.DropShareGroupCommand(id, revision))
}

// Commit proposes the changes. It returns when they are applied and new limits are enforced,
// with the first error if any change failed.
func (b *Batch) Commit(ctx context.Context) error {
	if len(b.commands) == 0 {
		return b.err
	}

	p := b.g.prop
	p.mu.Lock()
	if p.stopped || p.term == 0 || p.term != b.term {
		p.mu.Unlock()
		return errNotLeading
	}

	for i := range b.commands {
		c := &b.commands[i]
		c.result = p.request(p.entryFor(len(c.body)), c.body, c.topics...)
	}
	p.mu.Unlock()

	p.SendDue()
	for _, c := range b.commands {
		_, err := result(ctx, c.result)
		b.err = cmp.Or(b.err, err)
	}

	var last *shard
	for _, id := range b.limited {
		if t := b.g.topic(id); t != nil && t.shard != last {
			last = t.shard
			last.call(func() {})
		}
	}
	return b.err
}

// createCommand encodes a group creation. The leader resolves the start position, so
// replicas apply plain offsets.
func (rep *Replica) createCommand(spec ShareGroupSpec, revision uint64) ([]byte, error) {
	if spec.Limits != nil {
		if err := checkLimits(spec.Limits); err != nil {
			return nil, err
		}
	}

	t := rep.topic(spec.Topic)
	switch kind := spec.Start.Kind; {
	case kind == kernel.AtStart, kind == kernel.AtEnd: // the state machine resolves these exactly
		spec.FromStart, spec.Start.Kind = kind == kernel.AtStart, 0
	case t == nil: // the same batch creates the topic, so it is empty
		spec.Start.Kind = 0
	}

	if spec.Start.Kind == 0 {
		return fsm.CreateShareGroupCommand(spec, revision), nil
	}

	// While the object store fails, the group starts at an earlier offset than requested. An error would make the whole
	// topic unavailable, because it would not match the catalog.
	offsets, err := rep.positions(t, spec.Start)
	if err != nil && log.AsPending(err) == nil {
		return nil, err
	}
	return fsm.CreateAtCommand(spec, offsets, revision), nil
}
