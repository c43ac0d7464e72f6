package kafka

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// ShareFetch, versions 1-2 (KIP-932).
//
// v2: renew (KIP-1222); acquire mode (KIP-1206), ignored because max_records is never
// exceeded
//
// The response holds exactly the acquired records, copied into uncompressed batches. It
// is sent as soon as there are any: min_bytes and batch_size are ignored. The first
// record is returned even if it exceeds max_bytes. Acknowledgements in the request are
// handled as by ShareAcknowledge, and their commit overlaps with the fetch.

const (
	// maxShareRecords caps max_records.
	maxShareRecords = 10_000
	// shareRotation applies to a fetch that may take fewer records than it has topics, and so cannot wait on all topics
	// at once. It is how long the fetch waits on some of the topics before it turns to the next ones.
	shareRotation = 50 * time.Millisecond
)

func (c *conn) handleShareFetch(req *kmsg.ShareFetchRequest, r *reply) {
	clientID := c.clientID
	r.later(func(ctx context.Context, w *writer) error {
		f := &shareFetch{req: req, resp: req.ResponseKind().(*kmsg.ShareFetchResponse)}
		f.memory.init(c.claim)
		defer f.release()
		e := f.run(ctx, c, clientID)
		f.resp.ErrorCode, f.resp.ErrorMessage = e.code, e.text
		w.records = c.claim.Own
		if err := w.respond(ctx, &reply{correlation: r.correlation, resp: f.resp}); err != nil {
			return err
		}
		return w.flush() // before the memory reservation is released
	})
}

// shareFetch holds the state of one ShareFetch request.
type shareFetch struct {
	req     *kmsg.ShareFetchRequest
	resp    *kmsg.ShareFetchResponse
	session *shareSession
	topics  []*topicFetch
	memory  shareMemory
	failed  bool // a partition has an error, which is reported without waiting

	// Indexes into resp.
	topicAt     map[kernel.TopicID]int
	partitionAt map[sharePartition]int
}

type sharePartition struct {
	topic     kernel.TopicID
	partition int32
}

func (f *shareFetch) run(ctx context.Context, c *conn, clientID string) shareError {
	req := f.req
	acks, e := f.parse()
	if e.code == 0 {
		f.session, e = c.shareSession(req.GroupID, req.MemberID, req.ShareSessionEpoch, clientID)
	}
	if e.code != 0 {
		return e
	}

	s := f.session
	f.resp.AcquisitionLockTimeoutMillis = int32(s.config.number(configLockDuration))
	if !f.updateSession() {
		s.close()
		return tooManySharePartitions()
	}

	wait := s.acknowledge(acks, req.IsRenewAck)
	if req.ShareSessionEpoch == closeSessionEpoch {
		s.close()
	} else {
		s.dropIdleTopics()
		if !req.IsRenewAck {
			f.prepare()
			f.acquire(ctx)
			c.claim.StepAside()
			f.addRecords()
		}
	}

	wait(ctx)
	for _, a := range acks {
		if p := f.partition(a.topic, a.partition); p.AcknowledgeErrorCode == 0 {
			p.AcknowledgeErrorCode, p.AcknowledgeErrorMessage = a.err.code, a.err.text
		}
	}
	return shareError{}
}

// parse validates the request and returns its acknowledgements.
func (f *shareFetch) parse() (acks []partitionAcks, _ shareError) {
	req, partitions := f.req, 0
	if req.IsRenewAck && (req.MaxWaitMillis != 0 || req.MinBytes != 0 || req.MaxBytes != 0 || req.MaxRecords != 0) {
		return nil, newShareError(kerr.InvalidRequest, "a request with IsRenewAck cannot fetch records")
	}

	for _, t := range req.Topics {
		partitions += len(t.Partitions)
		if partitions > maxSharePartitions {
			return nil, tooManySharePartitions()
		}

		for _, p := range t.Partitions {
			one := partitionAcks{topic: t.TopicID, partition: p.Partition}
			for _, b := range p.AcknowledgementBatches {
				one.batches = append(one.batches, ackBatch{b.FirstOffset, b.LastOffset, b.AcknowledgeTypes})
			}
			if one.batches != nil {
				acks = append(acks, one)
			}
		}
	}

	if len(acks) > 0 && req.ShareSessionEpoch == openSessionEpoch {
		return nil, newShareError(kerr.InvalidRequest, "the request that opens a share session cannot acknowledge records")
	}
	return acks, shareError{}
}

// updateSession adds and forgets partitions. It returns false if there are too many.
func (f *shareFetch) updateSession() bool {
	s := f.session
	for _, t := range f.req.Topics {
		for _, p := range t.Partitions {
			if !s.addPartition(t.TopicID, p.Partition) {
				return false
			}
		}
	}
	for _, t := range f.req.ForgottenTopicsData {
		s.forgetPartitions(t.TopicID, t.Partitions)
	}
	return s.partitionCount() <= maxSharePartitions
}

// partition returns a partition's entry in the response, valid until the next call.
func (f *shareFetch) partition(topic kernel.TopicID, index int32) *kmsg.ShareFetchResponseTopicPartition {
	if f.topicAt == nil {
		f.topicAt, f.partitionAt = map[kernel.TopicID]int{}, map[sharePartition]int{}
	}
	i, ok := f.topicAt[topic]
	if !ok {
		i = len(f.resp.Topics)
		f.topicAt[topic], f.resp.Topics = i, append(f.resp.Topics, kmsg.ShareFetchResponseTopic{TopicID: topic})
	}

	t, key := &f.resp.Topics[i], sharePartition{topic, index}
	j, ok := f.partitionAt[key]
	if !ok {
		p := kmsg.NewShareFetchResponseTopicPartition()
		p.Partition, p.Records = index, []byte{}
		p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch = -1, -1
		j = len(t.Partitions)
		f.partitionAt[key], t.Partitions = j, append(t.Partitions, p)
	}
	return &t.Partitions[j]
}

func (f *shareFetch) fail(topic kernel.TopicID, index int32, e shareError) {
	p := f.partition(topic, index)
	p.ErrorCode = e.code
	p.ErrorMessage = e.text
	f.failed = true
}

// prepare lists the topics to fetch from and reports the partitions that cannot be read.
func (f *shareFetch) prepare() {
	s := f.session
	for _, t := range s.topics {
		if len(t.partitions) == 0 {
			continue
		}

		e := s.join(t)
		for _, index := range t.partitions {
			switch {
			case e.code != 0:
				f.fail(t.id, index, e)
			case index < 0 || index >= t.count:
				f.fail(t.id, index, shareError{code: kerr.UnknownTopicOrPartition.Code})
			case f.req.ShareSessionEpoch == openSessionEpoch:
				f.partition(t.id, index) // the first response lists all partitions
			}
		}

		if e.code == 0 {
			f.topics = append(f.topics, &topicFetch{shareTopic: t, memory: &f.memory})
		}
	}
}

// acquire fetches until there are records, max_wait expires or the connection closes.
// The limits are divided among the topics, so that no record is acquired only to be
// released again.
func (f *shareFetch) acquire(ctx context.Context) {
	s := f.session
	records := min(int(f.req.MaxRecords), maxShareRecords)
	meter := s.conn.client.reads.Meter()
	bytes := meter.Cap(min(int(f.req.MaxBytes), s.conn.srv.cfg.MaxFetchBytes))
	wait := min(time.Duration(f.req.MaxWaitMillis)*time.Millisecond, maxWait)
	if f.failed || records <= 0 {
		wait = 0
	}

	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	defer context.AfterFunc(s.conn.drain, cancel)()

	n := min(len(f.topics), records)
	if n <= 0 || !meter.Wait(ctx) {
		<-ctx.Done()
		return
	}

	for tried := n; ; tried += n {
		s.turn = (s.turn + n) % len(f.topics)
		round := slices.Concat(f.topics[s.turn:], f.topics[:s.turn])[:n]
		timeout := wait
		if n < len(f.topics) {
			timeout = shareRotation
			if tried < len(f.topics) {
				timeout = 0 // look at all topics before waiting on any
			}
		}

		f.fetchRound(ctx, round, records/n, bytes/n, timeout)
		if slices.ContainsFunc(round, func(t *topicFetch) bool { return t.records > 0 || t.err != nil }) {
			f.topUp(ctx, round, records, bytes)
			return
		}

		f.memory.await(ctx)
		if ctx.Err() != nil && tried >= len(f.topics) {
			return
		}
	}
}

// topUp gives the unused part of the limits to a topic that has used up its share.
func (f *shareFetch) topUp(ctx context.Context, round []*topicFetch, records, bytes int) {
	i := slices.IndexFunc(round, func(t *topicFetch) bool { return t.records == records/len(round) && t.err == nil })
	for _, t := range round {
		records, bytes = records-t.records, bytes-t.bytes
	}
	if i >= 0 && records > 0 && bytes > 0 {
		f.fetchRound(ctx, round[i:i+1], records, bytes, 0)
	}
}

// fetchRound fetches up to the given limits from each topic at the same time, until the
// first of them is done or lacks memory, or the timeout expires.
func (f *shareFetch) fetchRound(ctx context.Context, topics []*topicFetch, records, bytes int, timeout time.Duration) {
	config, done := f.session.config, make(chan struct{}, len(topics))
	for _, t := range topics {
		t.maxBytes = t.bytes + bytes
		t.consumer.StartFetch(kernel.Fetch{
			Partitions: t.partitions,
			MaxRecords: records,
			MaxHeld:    config.number(configMaxLocks) * int(t.count),
			Lock:       config.duration(configLockDuration),
			Take:       t.take,
			Done: func(err error) {
				t.err = err
				done <- struct{}{}
			},
		})
	}

	timer := time.NewTimer(timeout)
	defer timer.Stop()

	pending := len(topics)
	select {
	case <-done:
		pending--
	case <-f.memory.refused:
	case <-timer.C:
	case <-ctx.Done():
	}
	if pending > 0 {
		for _, t := range topics {
			t.consumer.StopFetch()
		}
	}
	for range pending {
		<-done
	}
}

// addRecords adds the result of each topic to the response.
func (f *shareFetch) addRecords() {
	for _, t := range f.topics {
		if t.err != nil { // the consumer has ended, so it holds no records
			t.leave()
			for _, index := range t.partitions {
				f.fail(t.id, index, sharePartitionError(t.err))
			}
			continue
		}
		for _, got := range t.acquired {
			p := f.partition(t.id, got.index)
			p.Records, p.AcquiredRecords = got.batches.Bytes(t.epoch), got.ranges
		}
	}
}

// release frees the buffers after the response is written.
func (f *shareFetch) release() {
	f.memory.claim.Release()
	for _, t := range f.topics {
		for _, p := range t.acquired {
			if t.bytes <= maxRetainedBuffer {
				p.batches.Reset()
				p.ranges = p.ranges[:0]
				acquiredPool.Put(p)
			}
		}
	}
}

// topicFetch collects the records of one topic. A kernel goroutine owns it from
// StartFetch until Done.
type topicFetch struct {
	*shareTopic
	memory         *shareMemory
	maxBytes       int
	records, bytes int
	acquired       []*acquiredRecords
	err            error
}

// acquiredRecords holds the records of one partition.
type acquiredRecords struct {
	index   int32
	batches kernel.BatchWriter
	ranges  []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord
}

var acquiredPool = sync.Pool{New: func() any { return new(acquiredRecords) }}

// take implements kernel.Fetch.Take. It stops at the size limit, at a record that the node has no memory for, and at a
// record that would break the ascending order of its partition.
func (t *topicFetch) take(batch []kernel.Delivery) (n int) {
	batch = batch[:t.memory.reserve(batch, t.maxBytes-t.bytes, t.records == 0)]
	var p *acquiredRecords
	for ; n < len(batch); n++ {
		d := &batch[n]
		if p == nil || p.index != d.Partition {
			p = t.partition(d.Partition)
		}
		if !p.batches.Append(d.Record) {
			break
		}

		t.records, t.bytes = t.records+1, t.bytes+d.Record.Size
		count := int16(min(d.Acquired, math.MaxInt16))
		if last := len(p.ranges) - 1; last >= 0 && p.ranges[last].LastOffset+1 == d.Offset &&
			p.ranges[last].DeliveryCount == count {
			p.ranges[last].LastOffset++
		} else {
			p.ranges = append(p.ranges, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
				FirstOffset:   d.Offset,
				LastOffset:    d.Offset,
				DeliveryCount: count,
			})
		}
	}
	return n
}

func (t *topicFetch) partition(index int32) *acquiredRecords {
	for _, p := range t.acquired {
		if p.index == index {
			return p
		}
	}
	p := acquiredPool.Get().(*acquiredRecords)
	p.index, t.acquired = index, append(t.acquired, p)
	return p
}
