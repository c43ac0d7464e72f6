package broker

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/route"
)

// Streams, and replay of ordinary queues. A replaying consumer is not a member of the
// share group: it has a goroutine with a cursor on each partition and writes nothing to
// the log. It needs no leader lease, because committed records never change.

const (
	replayRecords = 1024    // records examined per round
	replayBytes   = 1 << 20 // approximate size of one Deliver call
	// replayRetry is the pause after a read error, for example while a segment is fetched
	// from another replica.
	replayRetry = 250 * time.Millisecond
)

// replayGroup is the state that the replaying consumers of one group share.
type replayGroup struct {
	deleted chan struct{} // closed when the group is removed

	// Statistics of a stream. Replay of an ordinary queue is not counted.
	consumers          atomic.Int64
	delivered, settled atomic.Uint64
}

// endReplays cancels the replaying consumers of a removed group. tenant.mu is held.
func (g *group) endReplays() {
	if r := g.replays.Swap(nil); r != nil {
		close(r.deleted)
	}
}

// streamStats returns the statistics of a stream's consumers.
func (g *group) streamStats() (consumers int, delivered, settled uint64) {
	r := g.replays.Load()
	if r == nil {
		return 0, 0, 0
	}
	return int(r.consumers.Load()), r.delivered.Load(), r.settled.Load()
}

// streamLength returns the number of records in a stream, and false if g is not a stream's
// own group. The group's counts would miss the records that shared subscriptions acked.
func (g *group) streamLength(topic *route.Topic) (n int64, ok bool) {
	if topic == nil || topic.Queue == nil || topic.Queue.Type != kernel.Stream || !g.spec.Address.IsOwn() {
		return 0, false
	}
	for _, id := range topic.Parts {
		if p, err := g.dataGroup.Partition(placement.PartitionID(id)); err == nil {
			start, end := p.Bounds()
			n += end - start
		}
	}
	return n, true
}

// replayReader delivers a topic's records to one consumer.
type replayReader struct {
	conn    *Conn
	topic   kernel.TopicID
	queue   string
	options kernel.Replay
	shared  *replayGroup
	stream  bool
	to      *countingReceiver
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
	*Partition
	cursor placement.Cursor
}

// startReplay starts a reader for a consumer. The topic is locked for reading.
func (c *Conn) startReplay(m *Consumer) (*replayReader, error) {
	t, g := c.tenant, m.group
	t.mu.Lock()
	g.replays.CompareAndSwap(nil, &replayGroup{deleted: make(chan struct{})})
	r := &replayReader{
		conn: c, topic: g.spec.Topic, queue: queueName(g.spec.Address), options: *m.about.Replay, shared: g.replays.Load(),
		stream: m.kind == kernel.Stream, to: m.counter, prefetch: m.about.SharedPrefetch,
		wake: make(chan struct{}, 1), stop: make(chan struct{}), done: make(chan struct{}),
	}
	t.mu.Unlock()
	if m.Volatile() || m.pull || r.to == nil {
		return nil, kernel.Errorf(kernel.CodePrecondition, "queue", r.queue,
			"queue '%s' in vhost '%s' cannot be replayed: that needs a push consumer on a durable, non-exclusive queue", r.queue, t.name)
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
		offset, err := p.Offset(from)
		if err != nil {
			return nil, err
		}
		p.cursor.SeekTo(offset)
		r.start = append(r.start, offset)
	}
	if r.stream {
		r.shared.consumers.Add(1)
	}
	go r.run()
	return r, nil
}

// open opens the partitions that have no cursor yet, at their start.
func (r *replayReader) open() error {
	rt, ok := r.conn.tenant.table.Load().TopicByID(r.topic)
	if !ok {
		return r.conn.tenant.noQueue(r.queue)
	}
	for _, id := range rt.Parts[min(len(r.parts), len(rt.Parts)):] {
		p, err := r.conn.b.durable.Partition(placement.PartitionID(id))
		if err != nil {
			return err
		}
		r.parts = append(r.parts, replayPartition{&Partition{Partition: p, conn: r.conn, topic: rt.Topic}, p.Cursor(0)})
	}
	return nil
}

func (r *replayReader) addCredit(n int) {
	r.credit.Add(int64(n))
	if n > 0 {
		r.Wake()
	}
}

// Wake implements kernel.PrefetchWaiter.
func (r *replayReader) Wake() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

func (r *replayReader) setSharedPrefetch(pool *kernel.SharedPrefetch, held func() int) {
	r.busy.Lock()
	defer r.busy.Unlock()
	if r.prefetch == nil {
		r.prefetch = pool
		pool.Add(held())
	}
}

func (r *replayReader) countSettled(n int64) {
	if r.stream {
		r.shared.settled.Add(uint64(n))
	}
}

// progress returns the next offset that the reader delivers in each partition.
func (r *replayReader) progress() []Progress {
	r.busy.Lock()
	defer r.busy.Unlock()
	list := make([]Progress, len(r.parts))
	for i := range r.parts {
		p := &r.parts[i]
		start, end := p.Bounds()
		next := max(p.cursor.Offset(), start)
		list[i] = Progress{Partition: p.Index(), Start: start, End: end, Floor: next, Unsettled: max(end-next, 0)}
	}
	return list
}

// close ends delivery and waits for the goroutine. It is idempotent.
func (r *replayReader) close() {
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
		if r.stream {
			r.shared.consumers.Add(-1)
		}
	}()
	var unwatch []func()
	for {
		var retry <-chan time.Time
		switch r.round() {
		case waitNothing:
			r.Wake()
		case waitRetry:
			retry = time.After(replayRetry)
		case waitAppend:
			for _, p := range r.parts {
				unwatch = append(unwatch, p.Watch(p.cursor.Offset(), r.wake))
			}
		}
		select {
		case <-r.wake:
		case <-retry:
		case <-r.stop:
		case <-r.shared.deleted:
		}
		for _, cancel := range unwatch {
			cancel()
		}
		unwatch = unwatch[:0]
		select {
		case <-r.stop:
			return
		case <-r.shared.deleted:
			r.to.Ended(kernel.Errorf(kernel.CodeDropped, "queue", r.queue, "the queue was deleted"))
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
	for examined := 0; examined < replayRecords && len(r.views) < limit && bytes < replayBytes && next == waitNothing; examined++ {
		switch v, err := p.cursor.Next(); {
		case err != nil:
			next = waitRetry
			if kernel.CodeOf(err) == kernel.CodeCorrupt {
				p.cursor.SeekTo(p.SkipCorrupt(p.cursor.Offset()))
			}
		case v == nil:
			next = waitAppend
		case r.selects(v):
			r.views, bytes = append(r.views, *v), bytes+v.Size
		}
	}
	r.batch = r.batch[:0]
	for i := range r.views {
		r.batch = append(r.batch, kernel.Delivery{Record: &r.views[i], Partition: p.Index(), Offset: r.views[i].Offset, Acquired: 1})
	}
	return bytes, next
}

func (r *replayReader) selects(v *kernel.View) bool {
	if len(r.options.Filter) == 0 {
		return true
	}
	value, ok := v.Header(kernel.HeaderFilterValue)
	if !ok {
		return r.options.Unfiltered
	}
	return slices.Contains(r.options.Filter, string(value))
}

// deliver passes r.batch to the receiver and returns how many records it took: all, or
// none if it deferred them.
func (r *replayReader) deliver(p *replayPartition, bytes int) int {
	defer clear(r.views) // do not pin log memory while idle
	n := len(r.batch)
	if bytes >= kernel.LargeDelivery && !r.to.Admit(n, bytes) {
		p.cursor.SeekTo(r.batch[0].Offset)
		return 0
	}
	r.credit.Add(-int64(n))
	r.to.Deliver(r.batch)
	if r.stream {
		r.shared.delivered.Add(uint64(n))
	}
	return n
}

// ReplayStart returns the first offset that a replaying consumer reads in each partition,
// or nil for a consumer that competes. The caller must not modify it.
func (m *Consumer) ReplayStart() []int64 {
	if m.reader == nil {
		return nil
	}
	return m.reader.start
}
