package kafka

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// DescribeTransactions, version 0 (KIP-664). It omits the topics on which the user has no
// permission.

func (c *conn) handleDescribeTransactions(req *kmsg.DescribeTransactionsRequest, resp *kmsg.DescribeTransactionsResponse) {
	if len(req.TransactionalIDs) == 0 {
		return
	}

	list, failed := c.listTransactions(transaction.Query{IDs: req.TransactionalIDs})
	for _, id := range req.TransactionalIDs {
		out := kmsg.NewDescribeTransactionsResponseTransactionState()
		out.TransactionalID = id
		out.ErrorCode = cmp.Or(c.authorize(kernel.OpDescribe, topology.KindTransaction, id), failed)

		i, found := slices.BinarySearchFunc(list, id, func(d transaction.Description, id string) int {
			return cmp.Compare(d.ID, id)
		})
		switch {
		case out.ErrorCode != 0:
		case found:
			c.describeTransaction(&list[i], &out)
		default:
			out.ErrorCode = kerr.TransactionalIDNotFound.Code
		}
		resp.TransactionStates = append(resp.TransactionStates, out)
	}
}

// listTransactions returns the matching transactional IDs that the user may see, by name.
func (c *conn) listTransactions(q transaction.Query) (list []transaction.Description, code int16) {
	err := c.callCoordinator(func(ctx context.Context) (err error) {
		list, err = c.client.transactions.Transactions(ctx, q)
		return err
	})
	return list, transactionCode(err, true)
}

func (c *conn) describeTransaction(d *transaction.Description, out *kmsg.DescribeTransactionsResponseTransactionState) {
	out.State = d.State
	out.TimeoutMillis = int32(d.Timeout.Milliseconds())
	out.ProducerID, out.ProducerEpoch = d.Producer.ID, d.Producer.Epoch
	out.StartTimestamp = -1
	if !d.Started.IsZero() {
		out.StartTimestamp = d.Started.UnixMilli()
	}

	for i, p := range d.Partitions {
		t, ok := c.client.topics.TopicByID(p.Topic)
		if !ok || !c.mayListTopic(t.Name) {
			continue
		}
		if len(out.Topics) == 0 || d.Partitions[i-1].Topic != p.Topic {
			name, _ := visible(t)
			out.Topics = append(out.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{Topic: name})
		}
		last := &out.Topics[len(out.Topics)-1]
		last.Partitions = append(last.Partitions, p.Index)
	}
}
