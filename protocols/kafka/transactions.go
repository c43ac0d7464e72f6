package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
)

// Any node answers the requests of a transactional producer, because the kernel passes them to the
// coordinator.

// callCoordinator runs a call to the transaction coordinator, with current permissions and a timeout.
func (c *conn) callCoordinator(call func(context.Context) error) error {
	if err := c.awaitLease(); err != nil {
		return err
	}
	return c.withLeaderTimeout(call)
}

// withLeaderTimeout is callCoordinator for a caller that has awaited the lease.
func (c *conn) withLeaderTimeout(call func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(c.drain, leaderWaitTimeout)
	defer cancel()
	return call(ctx)
}

// transactionCodes maps the errors of transaction.Service.
var transactionCodes = map[kernel.Code]*kerr.Error{
	kernel.CodeAccessRefused: kerr.TransactionalIDAuthorizationFailed,
	kernel.CodeNotFound:      kerr.InvalidProducerIDMapping,
	kernel.CodeFenced:        kerr.InvalidProducerEpoch,
	kernel.CodeLocked:        kerr.ConcurrentTransactions,
	kernel.CodePrecondition:  kerr.InvalidTxnState,
	kernel.CodeNotAllowed:    kerr.PolicyViolation,
	kernel.CodeInvalid:       kerr.InvalidTransactionTimeout,
	kernel.CodeInvalidName:   kerr.InvalidRequest,
	kernel.CodeLimit:         kerr.TransactionalIDAuthorizationFailed, // every client treats it as fatal
	kernel.CodeTooLarge:      kerr.InvalidCommitOffsetSize,
	kernel.CodeUnavailable:   kerr.CoordinatorNotAvailable,
	kernel.CodeUnknown:       kerr.CoordinatorNotAvailable,
	kernel.CodePressure:      kerr.CoordinatorNotAvailable,
}

// transactionCode returns the code for an error of the transaction coordinator. knowsFenced is set
// if the request's version has PRODUCER_FENCED (KIP-588).
func transactionCode(err error, knowsFenced bool) int16 {
	code := transactionCodes[kernel.CodeOf(err)]
	switch {
	case err == nil:
		return 0
	case code == nil:
		return kerr.UnknownServerError.Code
	case code == kerr.InvalidProducerEpoch && knowsFenced:
		return kerr.ProducerFenced.Code
	}
	return code.Code
}

func (b producedBatch) producer() transaction.Producer {
	id, epoch, _ := kernel.Batch(b.request.Records).Producer()
	return transaction.Producer{ID: id, Epoch: epoch}
}

// needsVerification reports whether a batch may be stored only if the coordinator agrees.
func (b producedBatch) needsVerification() bool {
	return kernel.Batch(b.request.Records).Transactional() || transaction.IsTransactional(b.producer().ID)
}

// produceInTransaction appends the transactional batches of a request, once the coordinator has
// confirmed that it will end their transaction in their partitions (KIP-890). The caller has awaited the lease.
func (c *conn) produceInTransaction(req *kmsg.ProduceRequest, call *produceCall, batches []producedBatch) {
	refuse := func(b producedBatch, code int16, err error) {
		call.countDiscarded(b.topic.Name, kernel.Batch(b.request.Records).Count(), err)
		call.failed(b.response, code, err)
	}
	producer := batches[0].producer()
	valid := batches[:0]
	var partitions []datagroup.Partition

	for _, b := range batches {
		switch index := b.request.Partition; {
		case !kernel.Batch(b.request.Records).Transactional():
			refuse(b, kerr.InvalidTxnState.Code, errOutsideTransaction)
		case req.TransactionID == nil:
			refuse(b, kerr.TransactionalIDAuthorizationFailed.Code, errNoTransactionalID) // as in Kafka
		case b.producer() != producer:
			refuse(b, kerr.InvalidProducerEpoch.Code, errSeveralProducers)
		case index < 0 || index >= b.topic.Partitions:
			refuse(b, kerr.UnknownTopicOrPartition.Code, nil)
		default:
			valid = append(valid, b)
			partitions = append(partitions, datagroup.Partition{Topic: b.topic.ID, Index: index})
		}
	}

	if len(valid) == 0 {
		return
	}
	var txn datagroup.Transaction
	err := c.withLeaderTimeout(func(ctx context.Context) (err error) {
		if c.produce.broken.Load() {
			return errAfterUnknownOutcome
		}
		txn, err = c.client.transactions.AddToTransaction(ctx, *req.TransactionID, producer, partitions, req.Version < 12)
		return err
	})

	code := transactionCode(err, false)
	if code == kerr.CoordinatorNotAvailable.Code || code == kerr.ConcurrentTransactions.Code {
		// All producers retry this code. A later batch must not overtake the retry, because a
		// partition accepts any first sequence from a producer that it does not know.
		code = kerr.NotEnoughReplicas.Code
		c.produce.broken.Store(true)
		c.finish()
	}

	if err != nil {
		for _, b := range valid {
			refuse(b, code, err)
		}
		return
	}
	c.produce.appendAll(call, valid, txn)
}

// Reasons for refusing a batch before its verification.
var (
	errOutsideTransaction = kernel.NewError(kernel.CodePrecondition, "the producer ID is reserved for transactional batches")
	errNoTransactionalID  = kernel.NewError(kernel.CodeAccessRefused,
		"the batch is transactional, but the request has no transactional ID")
	errSeveralProducers = kernel.NewError(kernel.CodeFenced,
		"the transactional batches of a request must have one producer ID and epoch")
)

// fetchStable returns the requested offsets of one group. If the request requires stable offsets, a partition whose
// offset an open transaction may change gets UNSTABLE_OFFSET_COMMIT instead.
func (c *conn) fetchStable(req *kmsg.OffsetFetchRequest, q *kmsg.OffsetFetchRequestGroup) kmsg.OffsetFetchResponseGroup {
	group := kafkaname.ToGroup(q.Group)
	if !req.RequireStable || !c.client.access.MayDo(kernel.OpDescribe, topology.KindGroup, group) {
		return c.fetchGroup(req.Version, q)
	}

	var pending map[datagroup.Partition]bool
	err := c.callCoordinator(func(ctx context.Context) (err error) {
		pending, err = c.client.transactions.PendingOffsets(ctx, group)
		return err
	})
	if err != nil {
		out := kmsg.NewOffsetFetchResponseGroup()
		out.Group = q.Group
		out.ErrorCode = groupCode(err)
		return out
	}

	out := c.fetchGroup(req.Version, q)
	for i := 0; i < len(out.Topics) && len(pending) > 0; i++ {
		rt := &out.Topics[i]
		if rt.Partitions == nil || rt.Partitions[0].ErrorCode != 0 {
			continue
		}

		t, _ := c.topicByIDOrName(req.Version >= 10, rt.TopicID, rt.Topic)
		for j := range rt.Partitions {
			if rp := &rt.Partitions[j]; t != nil && pending[datagroup.Partition{Topic: t.ID, Index: rp.Partition}] {
				rp.Offset = -1
				rp.LeaderEpoch = -1
				rp.Metadata = new(string)
				rp.ErrorCode = kerr.UnstableOffsetCommit.Code
			}
		}
	}
	return out
}
