package kafka

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
)

// InitProducerId, versions 0-5.
//
// v2: flexible
// v3: a transactional producer sends its current ID and epoch to have the epoch bumped (KIP-360)
// v4, v5: more error codes (KIP-588, KIP-890)
//
// With a transactional ID, the response is sent after the ID's open transaction has been aborted. Without one, the
// producer always gets a new ID, as in Kafka. The ID in the request proves nothing: some libraries leave it at 0, and
// producers that share an ID have their batches dropped as each other's duplicates.

func (c *conn) handleInitProducerID(req *kmsg.InitProducerIDRequest, resp *kmsg.InitProducerIDResponse) {
	resp.ProducerID, resp.ProducerEpoch = -1, -1
	if req.TransactionalID != nil {
		c.initTransactions(req, resp)
		return
	}

	resp.ErrorCode = groupCode(c.awaitLease())
	if resp.ErrorCode != 0 {
		return
	}

	id, err := c.client.writes.NewProducerID(c.ctx)
	if err != nil {
		resp.ErrorCode = groupCode(err)
		return
	}
	resp.ProducerID, resp.ProducerEpoch = id, 0
}

func (c *conn) initTransactions(req *kmsg.InitProducerIDRequest, resp *kmsg.InitProducerIDResponse) {
	p := transaction.Producer{ID: -1, Epoch: -1}
	if req.Version >= 3 {
		p = transaction.Producer{ID: req.ProducerID, Epoch: req.ProducerEpoch}
	}
	if (p.ID < 0) != (p.Epoch < 0) {
		resp.ErrorCode = kerr.InvalidRequest.Code
		return
	}

	err := c.callCoordinator(func(ctx context.Context) (err error) {
		p, err = c.client.transactions.InitTransactions(ctx, *req.TransactionalID,
			p, time.Duration(req.TransactionTimeoutMillis)*time.Millisecond)
		return err
	})
	if err == nil {
		resp.ProducerID, resp.ProducerEpoch = p.ID, p.Epoch
		return
	}

	resp.ErrorCode = transactionCode(err, req.Version >= 4)
	if code := kernel.CodeOf(err); code == kernel.CodeLimit || code == kernel.CodeInvalid || code == kernel.CodeAccessRefused {
		// The reason is logged, because the response has no field for an error message.
		c.srv.clientLog.Info().Err(err).Str("client", c.clientID).Msg("refused to start a transactional producer")
	}
}
