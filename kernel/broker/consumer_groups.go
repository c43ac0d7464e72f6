package broker

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
)

// The methods in this file are those of consumergroup.Service for the connection's tenant. They
// check the permission on the group. epoch is a consumergroup.Epoch.Number.

// groupEpoch authorizes a coordinator's call about a group.
func (c *Conn) groupEpoch(op kernel.Operation, epoch uint64, group string) (consumergroup.Epoch, error) {
	return consumergroup.Epoch{Tenant: c.Tenant().Name(), Number: epoch}, c.AllowOperation(op, topology.KindGroup, group)
}

// CommitOffsets stores a group's offsets atomically. The caller must authorize the topics.
func (c *Conn) CommitOffsets(epoch uint64, group string, offsets []consumergroup.Offset) error {
	by, err := c.groupEpoch(kernel.OpRead, epoch, group)
	if err != nil {
		return err
	}
	if err := c.markCommitted(offsets); err != nil {
		return err
	}
	return c.b.ConsumerGroups.Commit(by, group, offsets)
}

// markCommitted is markFetched for the topics of offsets.
func (c *Conn) markCommitted(offsets []consumergroup.Offset) error {
	return c.markFetched(func(yield func(kernel.TopicID) bool) {
		for _, o := range offsets {
			if !yield(o.Topic) {
				return
			}
		}
	})
}

// DeleteOffsets deletes all offsets of a group.
func (c *Conn) DeleteOffsets(epoch uint64, group string) error {
	by, err := c.groupEpoch(kernel.OpDelete, epoch, group)
	if err != nil {
		return err
	}
	return c.Audited("group.delete", group, c.b.ConsumerGroups.DeleteOffsets(by, group))
}

// DeletePartitionOffsets deletes a group's offsets in the partitions that offsets names. The
// caller must authorize the topics.
func (c *Conn) DeletePartitionOffsets(epoch uint64, group string, offsets []consumergroup.Offset) error {
	by, err := c.groupEpoch(kernel.OpDelete, epoch, group)
	if err != nil {
		return err
	}
	return c.Audited("group.delete_offsets", group, c.b.ConsumerGroups.DeletePartitionOffsets(by, group, offsets))
}

// allowOffsets checks that the user may look up a group's offsets, as committing and deleting them do too.
func (c *Conn) allowOffsets(group string) error {
	return c.AllowOneOf(topology.KindGroup, group, kernel.OpDescribe, kernel.OpRead, kernel.OpDelete)
}

// Offsets returns a group's committed offsets, by topic ID and partition.
func (c *Conn) Offsets(ctx context.Context, group string) ([]consumergroup.Offset, error) {
	if err := c.allowOffsets(group); err != nil {
		return nil, err
	}
	return c.b.ConsumerGroups.Offsets(ctx, c.Tenant().Name(), group)
}

// ResetOffsets commits a position in every partition of the topics in which a group has offsets;
// if only is not empty, just in that topic. It also needs read permission on the topics. The
// caller must ensure that the group has no members, which would overwrite the offsets. It returns
// by how many offsets the group moves back, and as Discarded how many retained ones it skips.
// With dryRun, it only counts. Errors: CodeNotFound, CodeInvalid, CodeAccessRefused.
func (c *Conn) ResetOffsets(ctx context.Context, group, only string, to kernel.Position, dryRun bool) (moved kernel.Rewound, _ error) {
	if to.Value < 0 {
		return moved, kernel.Errorf(kernel.CodeInvalid, "position", "",
			"the position must be start, end, or a non-negative offset or time")
	}

	if err := c.Allow(kernel.Read, topology.KindGroup, group); err != nil {
		return moved, err
	}
	current, err := c.Offsets(ctx, group)
	if err != nil {
		return moved, err
	}
	if len(current) == 0 {
		return moved, kernel.Errorf(kernel.CodeNotFound, topology.KindGroup, group, "no queue or group '%s' in vhost '%s'",
			group, c.Tenant().Name())
	}

	var commits []consumergroup.Offset
	for i, o := range current {
		topic, ok := c.TopicByID(o.Topic)
		if !ok || (i > 0 && current[i-1].Topic == o.Topic) || (only != "" && topic.Name != only) {
			continue
		}
		if err := c.Allow(kernel.Read, topology.KindTopic, topic.Name); err != nil {
			return moved, err
		}
		offsets, err := c.offsetsAt(ctx, topic, to)
		if err != nil {
			return moved, err
		}
		starts, err := c.offsetsAt(ctx, topic, kernel.Position{Kind: kernel.AtStart})
		if err != nil {
			return moved, err
		}

		next := slices.Clone(starts) // a partition without a commit is unread
		for _, old := range current[i:] {
			if old.Topic != o.Topic {
				break
			}
			if int(old.Partition) < len(offsets) {
				moved.Restored += max(old.Offset-offsets[old.Partition], 0)
				next[old.Partition] = max(old.Offset, starts[old.Partition])
			}
		}
		for partition, offset := range offsets {
			moved.Discarded += max(offset-next[partition], 0)
			commits = append(commits, consumergroup.Offset{
				Topic:       o.Topic,
				Partition:   int32(partition),
				Offset:      offset,
				LeaderEpoch: -1,
			})
		}
	}
	if len(commits) == 0 {
		return moved, kernel.Errorf(kernel.CodeNotFound, topology.KindGroup, group, "group '%s' has no offsets in topic '%s'",
			group, only)
	}
	if dryRun {
		return moved, nil
	}
	return moved, c.b.ConsumerGroups.Reset(ctx, c.Tenant().Name(), group, commits)
}
