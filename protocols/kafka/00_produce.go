package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
)

// Produce, versions 3-13. Versions 0-2 are advertised but refused, because old
// librdkafka disables compression without them (KAFKA-18659).
//
// v3: RecordBatch v2, transactional ID
// v5: log start offset in the response
// v7: zstd allowed (KIP-110)
// v8: error message per partition (KIP-467)
// v9: flexible
// v10: current leader in the response (KIP-951), not set
// v11: more error codes (KIP-890)
// v12: adds its partitions to the transaction (KIP-890)
// v13: topics by ID
//
// A batch is stored as received, compressed or not, after it has passed the rules of
// Kafka's LogValidator; kernel.Batch.Conform makes the rare exceptions.
// The response is sent after the commit, also with acks=1. With
// acks=0 there is no response, and a failure closes the connection so that the client
// refreshes its metadata. The request's timeout limits only the wait for a rate quota.
//
// As in Kafka, the broker rewrites the batch's maximum timestamp: to the current time if
// the topic uses LogAppendTime, and otherwise to the records' true maximum. Some
// producers leave it at -1, and lookups by time depend on it.
//
// Order of checks: acks, topic, size, batch format, records, transaction.

func (c *conn) handleProduce(req *kmsg.ProduceRequest, r *reply) {
	call := c.produce.begin(req, r)
	c.usedAcksZero = c.usedAcksZero || call.acksZero
	limited := c.throttle.Limited()
	overRate := limited && !c.awaitTurn(req)

	// One wait covers all topics and the call to the transaction coordinator. On a node with a slow disk each wait can
	// take several syncs, and a few in a row would outlast the client's timeout.
	leaseErr := c.awaitLease()

	plain := make([]producedBatch, 0, 16)
	var transactional []producedBatch
	for i := range req.Topics {
		qt, rt := &req.Topics[i], &call.resp.Topics[i]
		t, code, denial := c.produceTarget(req, qt, leaseErr)
		if code != 0 {
			c.recordMissingProduceTarget(qt.Topic, qt.TopicID, code)
		}
		for j := range qt.Partitions {
			qp, rp := &qt.Partitions[j], &rt.Partitions[j]
			b := producedBatch{topic: t, request: qp, response: rp}
			b.sequence, b.first = c.produce.arrive(req.Version, qt, qp)
			if code != 0 {
				call.countDiscarded(qt.Topic, 1, nil) // an unchecked batch has no reliable record count
				call.failed(rp, code, denial)
				continue
			}
			if overRate {
				call.countDiscarded(t.Name, 1, errOverRate)
				call.failed(rp, kerr.RequestTimedOut.Code, errOverRate) // all clients retry this code
				continue
			}
			if code, err := call.prepareBatch(req.Version, t.Config, qp, rp); code != 0 {
				call.countDiscarded(t.Name, 1, err)
				call.failed(rp, code, err)
				continue
			}

			if b.needsVerification() {
				transactional = append(transactional, b)
			} else {
				plain = append(plain, b)
			}
		}
	}

	if len(plain) > 0 {
		c.produce.appendAll(call, plain, datagroup.Transaction{})
	}
	if transactional != nil {
		c.produceInTransaction(req, call, transactional)
	}
	c.produce.limitRefusals()
	if limited {
		call.resp.ThrottleMillis = max(call.resp.ThrottleMillis, int32(c.beginMute()/time.Millisecond))
	}
	call.release(1)
}

// maxProduceParts limits the number of topics and partitions in one request.
const maxProduceParts = 100_000

// produceTarget returns the topic to produce to, or the error code for all its partitions. denial explains a missing
// permission to a user who may know the topic, and is otherwise nil. leaseErr is the result of awaitLease for req.
func (c *conn) produceTarget(
	req *kmsg.ProduceRequest,
	qt *kmsg.ProduceRequestTopic,
	leaseErr error,
) (t *kernel.Topic, code int16, denial error) {
	if req.Acks < -1 || req.Acks > 1 {
		return nil, kerr.InvalidRequiredAcks.Code, nil
	}
	if leaseErr != nil {
		return nil, topicCode(leaseErr), nil
	}

	t, code = c.lookUpTopic(req.Version >= 13, qt.TopicID, qt.Topic, func(name string) int16 {
		err := c.client.access.AllowOperation(kernel.OpWrite, topology.KindTopic, name)
		if kernel.CodeOf(err) == kernel.CodeAccessRefused && c.mayDescribe(name) {
			denial = err
		}
		return topicCode(err)
	})
	return t, code, denial
}

// prepareBatch verifies that the records of one partition are exactly one batch that the
// topic accepts, sets its maximum timestamp, and leaves the batch to store in qp.
func (call *produceCall) prepareBatch(
	version int16,
	config kernel.TopicConfig,
	qp *kmsg.ProduceRequestTopicPartition,
	rp *kmsg.ProduceResponseTopicPartition,
) (int16, error) {
	c := call.conn
	limit := c.srv.maxBatchBytes(config)
	if len(qp.Records) > limit {
		return kerr.MessageTooLarge.Code, fmt.Errorf("batch of %d bytes exceeds the limit of %d (%s)",
			len(qp.Records), limit, kernel.MaxMessageBytes)
	}

	batch, sum, code, err := c.validateBatch(version, qp.Records)
	if code != 0 {
		return code, err
	}

	// Only the bytes that were sent have reserved memory, so all batches of a request together may grow by one batch.
	growth := max(len(batch)-len(qp.Records), 0)
	if growth > 0 && max(len(batch), call.growth+growth) > limit {
		return kerr.MessageTooLarge.Code, fmt.Errorf("recompression gives the batch %d bytes and adds %d to the request; "+
			"the limit for each is %d (%s)", len(batch), call.growth+growth, limit, kernel.MaxMessageBytes)
	}
	call.growth += growth
	qp.Records = batch

	now := kernel.Millis()
	if rules := newRecordRules(config, now); !rules.allow(sum) {
		return call.refuseRecords(&rules, sum, batch, rp)
	}
	if config.UsesLogAppendTime() {
		rp.LogAppendTime = now
		batch.SetMaxTimestamp(now, true)
		return 0, nil
	}
	batch.SetTimes(sum)
	return 0, nil
}

// maxRecordErrors limits the invalid records that one response names, because a small
// compressed batch can hold millions. It is librdkafka's default batch.num.messages.
const maxRecordErrors = 10_000

// refuseRecords names the records of a batch that break the rules (KIP-467), and returns the
// batch's error.
func (call *produceCall) refuseRecords(
	rules *recordRules,
	sum kernel.BatchSummary,
	batch kernel.Batch,
	rp *kmsg.ProduceResponseTopicPartition,
) (int16, error) {
	if !call.conn.beginDecode(batch) {
		return kerr.UnknownServerError.Code, nil
	}
	defer call.conn.endDecode(batch)

	err := batch.EachRecord(func(v *kernel.View) bool {
		if reason := rules.violation(v); reason != nil && call.recordErrors < maxRecordErrors {
			call.recordErrors++
			rp.ErrorRecords = append(rp.ErrorRecords, kmsg.ProduceResponseTopicPartitionErrorRecord{
				RelativeOffset: int32(v.Offset),
				ErrorMessage:   reason,
			})
		}
		return call.recordErrors < maxRecordErrors
	})
	if err != nil {
		return batchCode(err), err
	}
	return rules.batchError(sum)
}

// validateBatch checks the format of a batch and of its records, and returns the batch to store.
func (c *conn) validateBatch(version int16, sent kernel.Batch) (_ kernel.Batch, sum kernel.BatchSummary, code int16, err error) {
	sent = sent.ClearUnused()
	if err := sent.ValidateHeader(); err != nil {
		return nil, sum, batchCode(err), err
	}
	if sent.Codec() == kernel.Zstandard && version < 7 {
		return nil, sum, kerr.UnsupportedCompressionType.Code, nil
	}
	if !c.beginDecode(sent) {
		return nil, sum, kerr.UnknownServerError.Code, nil
	}
	defer c.endDecode(sent)

	batch, sum, err := sent.Conform()
	if err != nil {
		return nil, sum, batchCode(err), err
	}
	return batch, sum, 0, nil
}

// beginDecode waits until the batch may be decompressed, which bounds the memory of all
// decompression on the node. It returns false if the connection ends first. Otherwise the
// caller must call endDecode.
func (c *conn) beginDecode(batch kernel.Batch) bool {
	if batch.Codec() == kernel.Uncompressed {
		return true
	}
	select {
	case c.srv.decompressSlots <- struct{}{}:
		return true
	case <-c.ctx.Done():
		return false
	}
}

func (c *conn) endDecode(batch kernel.Batch) {
	if batch.Codec() != kernel.Uncompressed {
		<-c.srv.decompressSlots
	}
}

// producer matches the kernel's publish completions to a connection's Produce
// requests. Several requests may be in flight; each is answered when its last batch
// completes.
type producer struct {
	conn *conn
	to   publisher // used by the reader only
	// broken is set when the outcome of a batch is unknown. From then on no batch of the connection is stored, because
	// a later batch could overtake the batch in doubt or leave a gap in the producer's sequence.
	broken atomic.Bool

	mu          sync.Mutex
	slots       []produceSlot // indexed by the publish's token
	free        []uint32
	unconfirmed unconfirmedBatches
}

// produceSlot is one batch in flight.
type produceSlot struct {
	call     *produceCall
	part     *kmsg.ProduceResponseTopicPartition
	topic    string
	records  int
	bytes    int
	sequence sequenceKey
}

// produceCall is one Produce request in flight.
type produceCall struct {
	conn         *conn
	reply        *reply
	resp         *kmsg.ProduceResponse
	acksZero     bool // acks=0
	recordErrors int  // number of invalid records named in resp; used by the reader only
	growth       int  // bytes that recompression has added to the batches; likewise
	left         atomic.Int32
	errors       atomic.Bool
	// backpressure is set when a batch was refused for lack of disk space or memory.
	backpressure atomic.Bool
}

func (p *producer) init(c *conn) { p.conn = c }

// begin prepares the response to req, with offset -1 for every partition. The handler
// holds one reference to the call and drops it with release.
func (p *producer) begin(req *kmsg.ProduceRequest, r *reply) *produceCall {
	resp := req.ResponseKind().(*kmsg.ProduceResponse)
	resp.Topics = make([]kmsg.ProduceResponseTopic, len(req.Topics))
	call := &produceCall{conn: p.conn, reply: r, resp: resp, acksZero: req.Acks == 0}
	call.left.Store(1)

	for i := range req.Topics {
		qt, rt := &req.Topics[i], &resp.Topics[i]
		rt.Default()
		rt.Topic, rt.TopicID = qt.Topic, qt.TopicID
		rt.Partitions = make([]kmsg.ProduceResponseTopicPartition, len(qt.Partitions))
		for j := range qt.Partitions {
			rp := &rt.Partitions[j]
			rp.Default()
			rp.Partition, rp.BaseOffset = qt.Partitions[j].Partition, -1
		}
	}
	return call
}

// producedBatch is a validated batch with its place in the request and the response.
type producedBatch struct {
	topic    *kernel.Topic
	request  *kmsg.ProduceRequestTopicPartition
	response *kmsg.ProduceResponseTopicPartition
	sequence sequenceKey
	first    kernel.FirstSequence
	more     bool // a later batch of the request goes to the same data group
}

// appendAll publishes batches so that those of one data group share a commit. txn is zero outside a transaction.
func (p *producer) appendAll(call *produceCall, batches []producedBatch, txn datagroup.Transaction) {
	later := make(map[kernel.Location]bool)
	for i, b := range slices.Backward(batches) {
		location := b.topic.LocationOf(b.request.Partition)
		batches[i].more = later[location]
		later[location] = true
	}

	for _, b := range batches {
		p.append(call, b, txn)
	}
	p.to.EndBatches()
}

// append publishes a batch and records its result.
func (p *producer) append(call *produceCall, b producedBatch, txn datagroup.Transaction) {
	t, q, part := b.topic, b.request, b.response
	if start, _, ok := p.conn.srv.node.disk.PartitionUsage(t, q.Partition); ok {
		part.LogStartOffset = start
	}
	token := p.allocSlot(produceSlot{
		call:     call,
		part:     part,
		topic:    t.Name,
		records:  kernel.Batch(q.Records).Count(),
		bytes:    len(q.Records),
		sequence: b.sequence,
	})
	call.left.Add(1)
	if err := p.publish(b, txn, token); err != nil {
		call.countDiscarded(t.Name, p.freeSlot(token, false).records, err)
		call.failed(part, produceCode(err), err)
		call.release(1)
	}
}

// publish publishes a batch. After an unknown outcome it refuses all batches: the connection is
// closed as if the broker had crashed, and the client resends them in order.
func (p *producer) publish(b producedBatch, txn datagroup.Transaction, token uint64) error {
	if p.broken.Load() {
		return errAfterUnknownOutcome
	}
	opt := publish.BatchOptions{Transaction: txn, FirstSequence: b.first, More: b.more}
	return p.to.AppendBatch(b.topic, b.request.Partition, b.request.Records, opt, token)
}

// errAfterUnknownOutcome refuses the batches that follow a batch with an unknown outcome.
var errAfterUnknownOutcome = kernel.NewError(kernel.CodeUnavailable,
	"outcome of an earlier batch is unknown; closing the connection")

// Completed implements kernel.Completion. It records the result of one batch.
func (p *producer) Completed(token uint64, res kernel.Result) {
	s := p.freeSlot(token, res.Err == nil)
	if kernel.CodeOf(res.Err) == kernel.CodeUnknown && res.Err != nil {
		p.broken.Store(true)
		p.conn.finish()
	}
	if res.Err != nil {
		s.call.countDiscarded(s.topic, s.records, res.Err)
		s.call.failed(s.part, produceCode(res.Err), res.Err)
	} else {
		s.part.BaseOffset = res.Offset
	}
	s.call.release(1)
}

// Flush implements kernel.Completion. It does nothing, because the writer coalesces
// responses.
func (p *producer) Flush() {}

// close closes the publisher. Completed is not called afterwards.
func (p *producer) close() {
	if p.to != nil {
		p.to.Close()
	}
}

func (p *producer) allocSlot(s produceSlot) uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.free); n > 0 {
		i := p.free[n-1]
		p.free = p.free[:n-1]
		p.slots[i] = s
		return uint64(i)
	}
	p.slots = append(p.slots, s)
	return uint64(len(p.slots) - 1)
}

func (p *producer) freeSlot(token uint64, isStored bool) produceSlot {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.slots[token]
	if isStored && s.sequence.isSet { // the partition knows the producer, and keeps its batches in order
		delete(p.unconfirmed, s.sequence)
	}
	p.slots[token] = produceSlot{}
	p.free = append(p.free, uint32(token))
	return s
}

// failed records why a batch was not stored. Each partition's result is written once,
// by one goroutine.
func (call *produceCall) failed(part *kmsg.ProduceResponseTopicPartition, code int16, err error) {
	part.ErrorCode = code
	part.ErrorMessage = message(err)
	if err != nil && kernel.CodeOf(err) != kernel.CodeAccessRefused { // see recordDenials
		call.conn.recordError(clientevent.PublishRefused, err)
	}
	part.LogStartOffset = -1
	part.LogAppendTime = -1
	if err != nil && kernel.CodeOf(err) == kernel.CodePressure {
		call.backpressure.Store(true)
	}
	call.errors.Store(true)
}

// countDiscarded counts the records of a failed batch if the producer gets no response.
func (call *produceCall) countDiscarded(topic string, records int, err error) {
	if call.acksZero {
		call.conn.client.Counters().Discards.Add(kernel.DiscardPublishFailed,
			int64(records), kernel.DiscardSource{Topic: topic, Err: err})
	}
}

// release drops n references to the call. Dropping the last reference sends the response.
func (call *produceCall) release(n int32) {
	if call.left.Add(-n) != 0 {
		return
	}
	if !call.acksZero && call.backpressure.Load() {
		call.resp.ThrottleMillis = max(call.resp.ThrottleMillis, int32(backpressureDelay/time.Millisecond))
		call.reply.later(call.respondDelayed)
		return
	}
	if !call.acksZero {
		call.reply.send(call.resp)
		return
	}

	call.reply.noResponse(false)
	if call.errors.Load() {
		call.conn.end(errAcksZeroFailed)
	}
}

// backpressureDelay delays the response to a batch that was refused for lack of disk
// space or memory. The error is retriable, so the delay paces the retries.
const backpressureDelay = 500 * time.Millisecond

// respondDelayed sends the response after backpressureDelay.
func (call *produceCall) respondDelayed(ctx context.Context, w *writer) error {
	return w.respondAfter(ctx, backpressureDelay, call.conn.drain, &reply{correlation: call.reply.correlation, resp: call.resp})
}

// errAcksZeroFailed closes the connection, the only way to report a failure with
// acks=0.
var errAcksZeroFailed = errors.New("kafka: produce with acks=0 failed")
