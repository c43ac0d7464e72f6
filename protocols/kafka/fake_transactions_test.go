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

// noTransactions has no transactional IDs; integration/protocols/kafka tests transactions.
type noTransactions struct{}

var errNoTransactions = kernel.NewError(kernel.CodeNotFound, "no such transactional ID")

func (noTransactions) InitTransactions(
	context.Context,
	string,
	transaction.Producer,
	time.Duration,
) (transaction.Producer, error) {
	return transaction.Producer{}, errNoTransactions
}

func (noTransactions) AddToTransaction(
	context.Context,
	string,
	transaction.Producer,
	[]datagroup.Partition,
	bool,
) (datagroup.Transaction, error) {
	return datagroup.Transaction{}, errNoTransactions
}

func (noTransactions) AddGroupToTransaction(context.Context, string, transaction.Producer, string) error {
	return errNoTransactions
}

func (noTransactions) CommitInTransaction(context.Context, string, transaction.Producer, broker.OffsetCommit) error {
	return errNoTransactions
}

func (noTransactions) EndTransaction(context.Context, string, transaction.Producer, bool, bool) (transaction.Producer, error) {
	return transaction.Producer{}, errNoTransactions
}

func (noTransactions) PendingOffsets(context.Context, string) (map[datagroup.Partition]bool, error) {
	return nil, nil
}

func (noTransactions) Transactions(context.Context, transaction.Query) ([]transaction.Description, error) {
	return nil, nil
}

func (noTransactions) Producers(context.Context, kernel.TopicID, int32) ([]*datagrouppb.Producer, error) {
	return nil, nil
}
