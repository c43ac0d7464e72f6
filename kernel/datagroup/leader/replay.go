package leader

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// This file serves the consumers of streams, and the consumers that replay an ordinary queue. A replaying consumer does
// not join the share group: it has a goroutine with a cursor on each partition and writes nothing to the log. It needs
// no leader lease, because committed records never change.

const (
	replayRecords = 1024    // records examined per round
	replayBytes   = 1 << 20 // approximate size of one Deliver call
	// replayRetry is the pause after a read error, for example while a segment is fetched
	// from another replica.
	replayRetry = 250 * time.Millisecond
)

// replayReader delivers a topic's records to one consumer. It neither keeps the queue alive nor
// triggers its deletion.
type replayReader struct {
	l       *Leader
	g       *shareGroup
	req     datagroup.JoinRequest
	options kernel.Replay
	stream  bool
	to      kernel.Receiver
	start   []int64 // first offset of each partition

	credit  atomic.Int64
	wake    chan struct{} // capacity 1
	stop    chan struct{}
	done    chan struct{} // closed when run has returned
	stopped sync.Once

	busy     sync.Mutex             // held during a round
	prefetch *kernel.SharedPrefetch // guarded by busy; nil = none

	// Owned by run.
	parts []replayPartition
	first int // partition that the next round reads first
	views []kernel.View
	batch []kernel.Delivery
}

type replayPartition struct {
	*partitionLog
	cursor store.CommittedCursor
	// from is a time to start at that could not be resolved yet, because the object store failed.
	from kernel.Position
}

// startReplay starts a reader for a consumer.
func (l *Leader) startReplay(g *shareGroup, req *datagroup.JoinRequest, to kernel.Receiver) (datagroup.Consumer, error) {
	if name := metacache.QueueName(g.addr); l.location.IsProcess() || req.Options.Pull || to == nil {
		return nil, kernel.Errorf(kernel.CodePrecondition, "queue", name,
			"queue '%s' in vhost '%s' cannot be replayed: that needs a push consumer on a durable, non-exclusive queue",
			name, g.addr.Tenant)
	}

	r := &replayReader{
		l:        l,
		g:        g,
		req:      *req,
		options:  *req.Options.Replay,
		stream:   l.queueType(g) == kernel.Stream,
		to:       to,
		prefetch: req.Options.SharedPrefetch,
		wake:     make(chan struct{}, 1),
		stop:     make(chan struct{}),
		done:     make(chan struct{}),
	}
	if err := r.open(); err != nil {
		return nil, err
	}

	for i, p := range r.parts {
		from := r.options.From
		switch resume := r.options.Resume; {
		case i < len(resume):
			from = kernel.Position{Kind: kernel.AtOffset, Value: resume[i]}
		case len(resume) > 0:
			from = kernel.Position{Kind: kernel.AtStart}
		case from.Kind == 0:
			from.Kind = kernel.AtEnd
		}

		offset, err := p.OffsetFrom(p.CompleteStart(), from)
		if log.AsPending(err) != nil {
			r.parts[i].from = from
		} else if err != nil {
			return nil, err
		}
		if from.Kind == kernel.AtOffset {
			offset = max(offset, from.Value) // as in RabbitMQ, wait for an offset beyond the end
		}
		p.cursor.SeekTo(offset)
		r.start = append(r.start, offset)
	}

	l.mu.Lock()
	if g.readers == nil {
		g.readers = make(map[*replayReader]struct{})
	}
	g.readers[r] = struct{}{}
	if r.stream {
		g.stream.consumers.Add(1)
	}
	l.mu.Unlock()
	go r.run()
	return r, nil
}

// open opens the partitions that have no cursor yet, at their start.
func (r *replayReader) open() error {
	topic, ok := r.l.host.cfg.View.State().TopicByID(r.g.topic)
	if !ok {
		return noQueue(r.g.addr)
	}
	for i := int32(len(r.parts)); i < topic.Partitions; i++ {
		p, err := r.l.store.PartitionOf(topic.ID, i)
		if err != nil {
			return err
		}
		r.parts = append(r.parts, replayPartition{
			partitionLog: &partitionLog{p, topic},
			cursor:       store.CommittedCursor{Cursor: p.Cursor(0)},
		})
	}
	return nil
}

// Credit implements datagroup.Consumer.
func (r *replayReader) Credit(n int) {
	r.credit.Add(int64(n))
	if n > 0 {
		r.Wake()
	}
}

// SetCapacity implements datagroup.Consumer. It does nothing, because replaying consumers do not affect length limits or
// TTLs.
func (r *replayReader) SetCapacity(int) {}

// Wake implements kernel.PrefetchWaiter.
func (r *replayReader) Wake() {
	wakeup.Signal(r.wake)
}

// SetSharedPrefetch implements datagroup.Consumer.
func (r *replayReader) SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int) {
	r.busy.Lock()
	defer r.busy.Unlock()
	if r.prefetch == nil {
		r.prefetch = pool
		pool.Add(held())
	}
}

// Settle implements datagroup.Consumer. It only updates the stream's statistics.
func (r *replayReader) Settle(_ kernel.Outcome, _ int32, first, last int64) {
	if r.stream {
		r.g.stream.settled.Add(uint64(max(last-first+1, 0)))
	}
}

// SettleAck implements datagroup.Consumer.
func (r *replayReader) SettleAck(a kernel.Ack) { r.Settle(a.Outcome, a.Partition, a.First, a.Last) }

// Commit implements datagroup.Consumer.
func (r *replayReader) Commit(_ context.Context, acks []kernel.Ack) error {
	for _, a := range acks {
		r.Settle(a.Outcome, a.Partition, a.First, a.Last)
	}
	return nil
}

// Acquire implements datagroup.Consumer.
func (r *replayReader) Acquire(int, func([]kernel.Delivery, int64)) error {
	return kernel.NewError(kernel.CodeInvalid, "a replaying consumer cannot pull")
}

// ReplayStart implements datagroup.Consumer.
func (r *replayReader) ReplayStart() []int64 { return r.start }

// Sessions do not replay, so a reader holds no records for them.

func (*replayReader) BindQoS2(kernel.QoS2ID, int32, int64)   {}
func (*replayReader) AcceptQoS2(kernel.QoS2ID, int32, int64) {}
func (*replayReader) RejectQoS2(kernel.QoS2ID, int32, int64) {}
func (*replayReader) CompleteQoS2(kernel.QoS2ID)             {}

func (*replayReader) Reacquire(records []kernel.RecordID) []bool { return make([]bool, len(records)) }

func (*replayReader) Read(kernel.RecordID, func(*kernel.View)) (bool, error) { return false, nil }

// progress returns the next offset that the reader delivers in each partition.
func (r *replayReader) progress() []store.Progress {
	r.busy.Lock()
	defer r.busy.Unlock()
	list := make([]store.Progress, len(r.parts))
	for i := range r.parts {
		p := &r.parts[i]
		start := p.CompleteStart()
		end, _ := p.Stable()
		next := min(max(p.cursor.Offset(), start), end)
		list[i] = store.Progress{Partition: p.Index(), Start: start, End: end, Floor: next, Unsettled: p.Messages(next)}
	}
	return list
}

// Leave implements datagroup.Consumer.
func (r *replayReader) Leave() { r.Stop() }

// Stop implements datagroup.Consumer.
func (r *replayReader) Stop() {
	r.stopped.Do(func() { close(r.stop) })
	<-r.done
}

// replayWait is the event that a reader needs before it can deliver more.
type replayWait uint8

const (
	waitNothing replayWait = iota
	waitCredit
	waitAppend
	waitRetry
)

func (r *replayReader) run() {
	defer close(r.done)
	defer func() {
		r.busy.Lock()
		defer r.busy.Unlock()
		if r.prefetch != nil {
			r.prefetch.Forget(r)
		}
		r.l.mu.Lock()
		defer r.l.mu.Unlock()
		delete(r.g.readers, r)
		if r.stream {
			r.g.stream.consumers.Add(-1)
		}
	}()

	var unwatch []func()
	for {
		var retry <-chan time.Time
		switch r.round() {
		case waitNothing:
			// More can be read at once. Waking instead of looping lets the checks below run between rounds.
			r.Wake()
		case waitRetry:
			retry = time.After(replayRetry)
		case waitAppend:
			for _, p := range r.parts {
				unwatch = append(unwatch, p.WatchStable(p.cursor.Offset(), r.wake))
			}
		}

		select {
		case <-r.wake:
		case <-retry:
		case <-r.stop:
		case <-r.g.dropped:
		case <-r.l.ctx.Done():
		}

		for _, cancel := range unwatch {
			cancel()
		}
		unwatch = unwatch[:0]

		// A select picks any ready case, so the wait above may have missed the end of the reader.
		select {
		case <-r.stop:
			return
		case <-r.g.dropped:
			r.to.Ended(kernel.Errorf(kernel.CodeDropped, "queue", metacache.QueueName(r.g.addr), "the queue was deleted"))
			return
		case <-r.l.ctx.Done():
			r.to.Ended(rpc.ErrNotLeader)
			return
		default:
		}
	}
}

// round delivers one batch from one partition, taking the partitions in turn.
func (r *replayReader) round() replayWait {
	r.busy.Lock()
	defer r.busy.Unlock()

	limit := int(min(r.credit.Load(), replayRecords))
	delivered, wait := 0, waitAppend
	if r.prefetch != nil {
		limit = r.prefetch.Take(r, limit)
		defer func() { r.prefetch.Return(r, max(limit, 0)-delivered, false) }()
	}
	if limit <= 0 {
		return waitCredit
	}
	if r.open() != nil {
		return waitRetry
	}

	for range r.parts {
		p := &r.parts[r.first]
		r.first = (r.first + 1) % len(r.parts)
		bytes, next := r.read(p, limit)
		if len(r.batch) > 0 {
			delivered = r.deliver(p, bytes)
			return waitNothing
		}
		if next == waitNothing {
			return waitNothing
		}
		wait = max(wait, next)
	}
	return wait
}

// read fills r.batch with up to limit records of a partition and returns their size.
func (r *replayReader) read(p *replayPartition, limit int) (bytes int, next replayWait) {
	r.views = r.views[:0]
	if !p.resolveStart() {
		next = waitRetry
	}

	var pinned store.PinnedBatches
	entered := p.cursor.EnteredBytes()
	for examined := 0; examined < replayRecords && len(r.views) < limit &&
		bytes < replayBytes && next == waitNothing; examined++ {
		switch v, err := p.cursor.Next(); {
		case log.AsPending(err) != nil:
			next = waitAppend // the watch waits until the read is worth repeating
		case log.AsDecodeError(err) != nil:
			r.skipUndecodable(p, log.AsDecodeError(err))
		case err != nil:
			next = waitRetry
		case v == nil:
			next = waitAppend
		case r.selects(v):
			r.views = append(r.views, *pinned.Keep(v, p.cursor.Cursor.Cursor, entered))
			entered = p.cursor.EnteredBytes()
			bytes += v.Size
		}
	}

	r.batch = r.batch[:0]
	for i := range r.views {
		r.batch = append(r.batch, kernel.Delivery{
			Record:    &r.views[i],
			Partition: p.Index(),
			Offset:    r.views[i].Offset,
			Acquired:  1,
		})
	}
	return bytes, next
}

// skipUndecodable moves the cursor past intact records that cannot be decoded, and counts them.
func (r *replayReader) skipUndecodable(p *replayPartition, undecodable *log.DecodeError) {
	from := p.cursor.Offset()
	next := max(undecodable.Last, from) + 1
	r.l.store.Discards().Add(kernel.DiscardCorrupt, next-from, kernel.DiscardSource{
		Tenant: p.topic.Tenant,
		Topic:  p.topic.Name,
		Err:    undecodable,
	})
	p.cursor.SeekTo(next)
}

// resolveStart moves the cursor to p.from, if that is set, and reports whether reading can begin.
func (p *replayPartition) resolveStart() bool {
	if p.from.Kind == 0 {
		return true
	}
	offset, err := p.OffsetFrom(p.CompleteStart(), p.from)
	if err != nil {
		return false
	}
	p.cursor.SeekTo(offset)
	p.from = kernel.Position{}
	return true
}

func (r *replayReader) selects(v *kernel.View) bool {
	if len(r.options.Filter) == 0 {
		return true
	}
	value, ok := v.Header(kernel.HeaderFilterValue)
	if len(value) == 0 && r.options.Unfiltered { // RabbitMQ's clients send an empty value for none
		return true
	}
	return ok && slices.Contains(r.options.Filter, string(value))
}

// deliver passes r.batch to the receiver and returns how many records it took: all, or
// none if it deferred them.
func (r *replayReader) deliver(p *replayPartition, bytes int) int {
	defer clear(r.views) // do not pin log memory while idle
	n := len(r.batch)
	if flow, ok := r.to.(kernel.FlowController); ok && bytes >= kernel.LargeDelivery && !flow.Admit(n, bytes) {
		p.cursor.SeekTo(r.batch[0].Offset)
		return 0
	}
	r.credit.Add(-int64(n))
	r.to.Deliver(r.batch)
	if r.stream {
		r.g.stream.delivered.Add(uint64(n))
	}
	return n
}
