package differential

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// findCoordinator makes Kafka create the internal topic of a kind of coordinator.
func (r *kafkaRun) findCoordinator(kind int8, key string) {
	r.retry(func() int16 {
		return r.request(&kmsg.FindCoordinatorRequest{
			Version:         3,
			CoordinatorType: kind,
			CoordinatorKey:  key,
		}).(*kmsg.FindCoordinatorResponse).ErrorCode
	})
	if kind == 0 { // it is named before it has loaded its groups
		r.retry(func() int16 { return r.describeClassic().ErrorCode })
	}
}

func (r *kafkaRun) newTransactional(label string) *producer {
	p := &producer{label: label, transactionalID: new(r.name + "-" + label), older: r.rand.IntN(2) == 0}
	r.findCoordinator(1, *p.transactionalID)
	r.initProducer(p, false)
	return p
}

// initProducer starts a new instance of a producer, or with renew asks for its next epoch.
func (r *kafkaRun) initProducer(p *producer, renew bool) {
	req := &kmsg.InitProducerIDRequest{
		Version:                  p.version(5),
		TransactionalID:          p.transactionalID,
		TransactionTimeoutMillis: 600_000,
		ProducerID:               -1,
		ProducerEpoch:            -1,
	}
	if renew {
		req.ProducerID = p.id
		req.ProducerEpoch = p.epoch
	}
	code := r.retry(func() int16 {
		got := r.request(req).(*kmsg.InitProducerIDResponse)
		if got.ErrorCode == 0 {
			p.id = got.ProducerID
			p.epoch = got.ProducerEpoch
			clear(p.sequences[:])
		}
		return got.ErrorCode
	})
	r.note("init %s older=%t renew=%t -> %s", p.label, p.older, renew, code)
}

func (r *kafkaRun) produceInTransaction(p *producer, partition int32) {
	if p.older {
		code := r.retry(func() int16 {
			return r.request(&kmsg.AddPartitionsToTxnRequest{
				Version:         3,
				TransactionalID: *p.transactionalID,
				ProducerID:      p.id,
				ProducerEpoch:   p.epoch,
				Topics:          []kmsg.AddPartitionsToTxnRequestTopic{{Topic: r.name, Partitions: []int32{partition}}},
			}).(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode
		})
		r.note("add partition %s partition=%d -> %s", p.label, partition, code)
	}
	r.produce(p, partition, 0)
}

func (r *kafkaRun) commitInTransaction(p *producer, partition int32, offset int64) {
	r.findCoordinator(0, r.group)
	if p.older {
		code := r.retry(func() int16 {
			return r.request(&kmsg.AddOffsetsToTxnRequest{
				Version:         3,
				TransactionalID: *p.transactionalID,
				ProducerID:      p.id,
				ProducerEpoch:   p.epoch,
				Group:           r.group,
			}).(*kmsg.AddOffsetsToTxnResponse).ErrorCode
		})
		r.note("add group %s -> %s", p.label, code)
	}
	code := r.retry(func() int16 {
		return r.request(&kmsg.TxnOffsetCommitRequest{
			Version:         p.version(5),
			TransactionalID: *p.transactionalID,
			Group:           r.group,
			ProducerID:      p.id,
			ProducerEpoch:   p.epoch,
			Generation:      -1,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{{
				Topic: r.name,
				Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{
					Partition:   partition,
					Offset:      offset,
					LeaderEpoch: -1,
				}},
			}},
		}).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
	r.note("commit in transaction %s partition=%d offset=%d -> %s", p.label, partition, offset, code)
}

// endTransaction also waits for the markers, which Kafka writes after it has answered.
func (r *kafkaRun) endTransaction(p *producer, commit bool) {
	code := r.retry(func() int16 {
		got := r.request(&kmsg.EndTxnRequest{
			Version:         p.version(5),
			TransactionalID: *p.transactionalID,
			ProducerID:      p.id,
			ProducerEpoch:   p.epoch,
			Commit:          commit,
		}).(*kmsg.EndTxnResponse)
		if got.ErrorCode == 0 && !p.older {
			p.id = got.ProducerID
			p.epoch = got.ProducerEpoch
			clear(p.sequences[:])
		}
		return got.ErrorCode
	})
	r.note("end %s commit=%t -> %s, %s", p.label, commit, code, r.transactionState(p))
}

// transactionState waits until a transaction is not ending, and describes it.
func (r *kafkaRun) transactionState(p *producer) string {
	var got kmsg.DescribeTransactionsResponseTransactionState
	r.await("the markers are written", func() bool {
		got = r.request(&kmsg.DescribeTransactionsRequest{
			TransactionalIDs: []string{*p.transactionalID},
		}).(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
		return !strings.HasPrefix(got.State, "Prepare")
	})
	var partitions []int32
	for _, t := range got.Topics {
		if t.Topic == r.name { // Kafka also lists its topic of offsets
			partitions = slices.Sorted(slices.Values(t.Partitions))
		}
	}
	return fmt.Sprint(codeName(got.ErrorCode), " ", got.State, partitions)
}

// transactionSequence interleaves two transactional producers with plain writes and commits.
func (r *kafkaRun) transactionSequence() {
	r.createOwnTopic()
	r.findCoordinator(0, r.group)
	producers := []*producer{r.newTransactional("a"), r.newTransactional("b")}
	for _, p := range producers {
		if p.older {
			r.continueSequence(p)
		}
	}
	write := func() { r.produceInTransaction(oneOf(r, producers...), r.partition()) }
	commit := func() { r.commitInTransaction(oneOf(r, producers...), r.partition(), r.rand.Int64N(100)) }
	end := func() {
		r.endTransaction(oneOf(r, producers...), r.rand.IntN(3) > 0)
		r.fetchOffsets(false)
		r.dropUnusedGroup()
	}
	r.steps(
		write, write, commit, commit, end, end, r.producePlain, r.fetch, r.fetch,
		func() { r.listOffsets(-1, -2) },
		func() { r.commit("", -1, r.partition(), r.rand.Int64N(100)) },
		func() { r.fetchOffsets(true) },
		func() { oneOf(r, r.deleteGroup, r.deleteOffset)() },
		func() {
			p := oneOf(r, producers...)
			fenced := *p
			fenced.label += " (fenced)"
			r.initProducer(p, false)
			oneOf(r,
				func() { r.produceInTransaction(&fenced, r.partition()) },
				func() { r.commitInTransaction(&fenced, 0, 1) },
				func() { r.endTransaction(&fenced, true) },
			)()
			r.dropUnusedGroup()
		},
	)
}
