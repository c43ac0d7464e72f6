package broker

import (
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// The methods in this file are those of transaction.Service for the connection's user. A
// transactional ID requires write permission on its name.

func (c *Conn) transactionCaller(id string, p transaction.Producer) (transaction.Caller, error) {
	by := transaction.Caller{Tenant: c.Tenant().Name(), User: c.Identity().User, ID: id, Producer: p}
	if identity := c.Identity(); identity.Grant != nil {
		by.Subject = access.Subject(identity)
	}
	return by, c.Allow(kernel.Write, topology.KindTransaction, id)
}

// InitTransactions is transaction.Service.Init.
func (c *Conn) InitTransactions(
	ctx context.Context,
	id string,
	p transaction.Producer,
	timeout time.Duration,
) (transaction.Producer, error) {
	by, err := c.transactionCaller(id, p)
	if err != nil {
		return transaction.Producer{}, err
	}
	return c.b.Transactions.Init(ctx, by, timeout)
}

// AddToTransaction is transaction.Service.AddPartitions. The caller must authorize the topics.
func (c *Conn) AddToTransaction(
	ctx context.Context,
	id string,
	p transaction.Producer,
	partitions []datagroup.Partition,
	verify bool,
) (datagroup.Transaction, error) {
	by, err := c.transactionCaller(id, p)
	if err != nil {
		return datagroup.Transaction{}, err
	}

	var unmarked []kernel.TopicID
	for _, part := range partitions {
		t, ok := c.TopicByID(part.Topic)
		if ok && t.Migrating() { // even an aborted transaction would write a marker
			return datagroup.Transaction{}, t.ErrMigrating()
		}
		if ok && !t.Transactional && !slices.Contains(unmarked, t.ID) {
			unmarked = append(unmarked, t.ID)
		}
	}
	if unmarked != nil {
		if err := c.MarkTransactional(unmarked); err != nil {
			return datagroup.Transaction{}, kernel.NewError(kernel.CodeUnavailable, "%v", err)
		}
	}
	return c.b.Transactions.AddPartitions(ctx, by, partitions, verify)
}

// AddGroupToTransaction is transaction.Service.AddGroup. The caller must authorize the group.
func (c *Conn) AddGroupToTransaction(ctx context.Context, id string, p transaction.Producer, group string) error {
	by, err := c.transactionCaller(id, p)
	if err != nil {
		return err
	}
	return c.b.Transactions.AddGroup(ctx, by, group)
}

// OffsetCommit holds the arguments of transaction.Service.AddOffsets.
type OffsetCommit struct {
	Group    string
	Offsets  []consumergroup.Offset
	Verify   bool
	IsMember func() error
}

// CommitInTransaction is transaction.Service.AddOffsets. The caller must authorize the group and
// the topics.
func (c *Conn) CommitInTransaction(ctx context.Context, id string, p transaction.Producer, commit OffsetCommit) error {
	by, err := c.transactionCaller(id, p)
	if err != nil {
		return err
	}

	writes, err := c.b.ConsumerGroups.OffsetWrites(by.Tenant, commit.Group, commit.Offsets)
	if err != nil {
		return err
	}
	if err := c.markCommitted(commit.Offsets); err != nil {
		return err
	}

	offsets := make([]transaction.Offset, len(writes))
	for i, o := range commit.Offsets {
		offsets[i] = transaction.Offset{Partition: datagroup.Partition{Topic: o.Topic, Index: o.Partition}, Write: writes[i]}
	}
	return c.b.Transactions.AddOffsets(ctx, by, commit.Group, offsets, commit.Verify, commit.IsMember)
}

// EndTransaction is transaction.Service.End.
func (c *Conn) EndTransaction(
	ctx context.Context,
	id string,
	p transaction.Producer,
	commit, newEpoch bool,
) (transaction.Producer, error) {
	by, err := c.transactionCaller(id, p)
	if err != nil {
		return transaction.Producer{}, err
	}
	return c.b.Transactions.End(ctx, by, commit, newEpoch)
}

// PendingOffsets is transaction.Service.Pending. It requires the permission of Offsets.
func (c *Conn) PendingOffsets(ctx context.Context, group string) (map[datagroup.Partition]bool, error) {
	if err := c.allowOffsets(group); err != nil {
		return nil, err
	}
	return c.b.Transactions.Pending(ctx, c.Tenant().Name(), group)
}

// Transactions is transaction.Service.List. It omits the IDs that the user may not describe.
func (c *Conn) Transactions(ctx context.Context, q transaction.Query) ([]transaction.Description, error) {
	list, err := c.b.Transactions.List(ctx, c.Tenant().Name(), q)
	isHidden := func(d transaction.Description) bool {
		return !c.MayList(kernel.OpDescribe, topology.KindTransaction, d.ID)
	}
	return slices.DeleteFunc(list, isHidden), err
}

// Producers describes the idempotent and transactional producers of a partition. It requires read
// permission on the topic.
func (c *Conn) Producers(ctx context.Context, topic kernel.TopicID, partition int32) ([]*datagrouppb.Producer, error) {
	loc, err := c.locateLog(kernel.OpRead, topic, partition)
	if err != nil {
		return nil, err
	}
	resp, err := c.b.Groups.Ops(loc).DescribeProducers(ctx, &datagrouppb.DescribeProducersRequest{
		Partitions: []*datagrouppb.TopicPartition{datagroup.Partition{Topic: topic, Index: partition}.Proto()},
		Revision:   c.b.View.Revision(),
	})
	if err != nil {
		return nil, err
	}
	return resp.Partitions[0].Producers, resp.Partitions[0].Error.Err()
}
