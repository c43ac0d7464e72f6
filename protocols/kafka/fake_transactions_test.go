package kafka

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// The fake has no transactional IDs; integration/kafka tests transactions.

var errNoTransactions = kernel.Errorf(kernel.CodeNotFound, "", "", "no such transactional ID")

func (c *fakeClient) InitTransactions(context.Context, string, transaction.Producer, time.Duration) (transaction.Producer, error) {
	return transaction.Producer{}, errNoTransactions
}

func (c *fakeClient) AddToTransaction(context.Context, string, transaction.Producer, []datagroup.Partition, bool) (datagroup.Transaction, error) {
	return datagroup.Transaction{}, errNoTransactions
}

func (c *fakeClient) AddGroupToTransaction(context.Context, string, transaction.Producer, string) error {
	return errNoTransactions
}

func (c *fakeClient) CommitInTransaction(context.Context, string, transaction.Producer, broker.OffsetCommit) error {
	return errNoTransactions
}

func (c *fakeClient) EndTransaction(context.Context, string, transaction.Producer, bool, bool) (transaction.Producer, error) {
	return transaction.Producer{}, errNoTransactions
}

func (c *fakeClient) PendingOffsets(context.Context, string) (map[datagroup.Partition]bool, error) {
	return nil, nil
}

func (c *fakeClient) Transactions(context.Context, transaction.Query) ([]transaction.Description, error) {
	return nil, nil
}

func (c *fakeClient) Producers(context.Context, kernel.TopicID, int32) ([]*datagrouppb.Producer, error) {
	return nil, nil
}
