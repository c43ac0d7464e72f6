package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// AddOffsetsToTxn, versions 0-4.
//
// v2: PRODUCER_FENCED (KIP-588)
// v3: flexible
// v4: more error codes (KIP-890)

func (c *conn) handleAddOffsetsToTxn(req *kmsg.AddOffsetsToTxnRequest, resp *kmsg.AddOffsetsToTxnResponse) {
	resp.ErrorCode = c.authorizeGroupInTransaction(req.TransactionalID, req.Group)
	if resp.ErrorCode != 0 {
		return
	}
	resp.ErrorCode = transactionCode(c.callCoordinator(func(ctx context.Context) error {
		return c.client.transactions.AddGroupToTransaction(ctx, req.TransactionalID, transaction.Producer{
			ID:    req.ProducerID,
			Epoch: req.ProducerEpoch,
		}, req.Group)
	}), req.Version >= 2)
}

// authorizeGroupInTransaction returns 0 if the user may name a transactional ID and a group, and an
// error code otherwise.
func (c *conn) authorizeGroupInTransaction(id, group string) int16 {
	if code := c.authorize(kernel.OpWrite, topology.KindTransaction, id); code != 0 {
		return code
	}
	if code := c.authorize(kernel.OpRead, topology.KindGroup, group); code != 0 {
		return code
	}
	return groupCode(kernel.CheckGroupID(group))
}
