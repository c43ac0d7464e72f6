package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// EndTxn, versions 0-5.
//
// v2: PRODUCER_FENCED (KIP-588)
// v3: flexible
// v4: more error codes (KIP-890)
// v5: each transaction has its own epoch, and the response has the next one (KIP-890)
//
// The response is sent after the decision to commit or abort is stored. Unless a data group is slow, the transaction
// markers have been written by then too.

func (c *conn) handleEndTxn(req *kmsg.EndTxnRequest, resp *kmsg.EndTxnResponse) {
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	resp.ErrorCode = transactionCode(c.callCoordinator(func(ctx context.Context) error {
		p := transaction.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
		next, err := c.client.transactions.EndTransaction(ctx, req.TransactionalID, p, req.Commit, req.Version >= 5)
		if err == nil {
			resp.ProducerID, resp.ProducerEpoch = next.ID, next.Epoch
		}
		return err
	}), req.Version >= 2)
}
