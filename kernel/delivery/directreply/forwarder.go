package directreply

import (
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/directreply/directreplypb"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
)

const (
	// A forwarder holds about forwarderBytes of replies, and sends about batchBytes at a time.
	// Each reply counts replyOverhead more than its record.
	forwarderBytes = 32 << 20
	batchBytes     = 1 << 20
	replyOverhead  = 256
)

// forwarder sends replies to one other process, one batch at a time. It repeats a batch until the process answers or
// ends. Publishers stop waiting for the batch after stallTime.
type forwarder struct {
	s       *Service
	process kernel.ProcessID
	space   kernel.Notifier // bytes has decreased, or stalled was set

	mu      sync.Mutex
	queue   []queued // the batch in flight comes first; run is active while the queue is not empty
	bytes   int
	stalled bool // the batch in flight is late
}

type queued struct {
	reply   *directreplypb.Reply
	receipt transient.Receipt // held; may be nil
}

func sizeOf(r *directreplypb.Reply) int { return len(r.Record) + replyOverhead }

// forwarder returns the forwarder to a process.
func (s *Service) forwarder(id kernel.ProcessID) *forwarder {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.forwarders[id] == nil {
		deleteEnded(s, s.forwarders)
		s.forwarders[id] = &forwarder{s: s, process: id}
	}
	return s.forwarders[id]
}

// start runs fn in a goroutine and reports true, unless the service is closed.
func (s *Service) start(fn func()) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if !s.closed {
		s.running.Go(fn)
	}
	return !s.closed
}

// send queues a reply. While the queue is full it waits, unless the process is stalled or stop is
// closed; the reply is then discarded.
func (f *forwarder) send(r *directreplypb.Reply, receipt transient.Receipt, stop <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for waiting := true; waiting && f.bytes >= forwarderBytes && !f.stalled; {
		space := f.space.Wait()
		f.mu.Unlock()
		select {
		case <-space:
		case <-stop:
			waiting = false
		}
		f.mu.Lock()
	}

	if f.bytes >= forwarderBytes || (len(f.queue) == 0 && !f.s.start(f.run)) {
		f.s.discard(kernel.DiscardUnreachable, string(r.To.Tenant))
		return
	}

	q := queued{reply: r}
	if receipt != nil && !f.stalled {
		receipt.Hold()
		q.receipt = receipt
	}
	f.queue = append(f.queue, q)
	f.bytes += sizeOf(r)
}

// run sends batches until the queue is empty.
func (f *forwarder) run() {
	for more := true; more; {
		b := f.nextBatch()
		late := time.AfterFunc(stallTime, f.stall)
		_, err := f.s.at(f.process).Deliver(f.s.ctx, b)
		late.Stop()
		if err != nil {
			for _, r := range b.Replies {
				f.s.discard(kernel.DiscardUnreachable, string(r.To.Tenant))
			}
		}
		more = f.finish(len(b.Replies))
	}
}

func (f *forwarder) nextBatch() *directreplypb.Batch {
	b := &directreplypb.Batch{Sender: uint32(f.s.cfg.Controller.Process()), Sequence: f.s.sequence.Add(1)}
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, bytes := 0, 0; i < len(f.queue) && bytes < batchBytes; i++ {
		b.Replies = append(b.Replies, f.queue[i].reply)
		bytes += sizeOf(f.queue[i].reply)
	}
	return b
}

// finish removes the first n replies and reports whether others are left.
func (f *forwarder) finish(n int) (more bool) {
	f.mu.Lock()
	done := slices.Clone(f.queue[:n])
	clear(f.queue[:n])
	f.queue = f.queue[n:]
	for _, q := range done {
		f.bytes -= sizeOf(q.reply)
	}
	f.stalled = false
	more = len(f.queue) > 0
	f.mu.Unlock()
	f.release(done)
	return more
}

// stall ends the wait of all publishers. Their replies stay queued.
func (f *forwarder) stall() {
	f.mu.Lock()
	f.stalled = len(f.queue) > 0 // the last batch may just have finished
	waiting := slices.Clone(f.queue)
	for i := range f.queue {
		f.queue[i].receipt = nil
	}
	f.mu.Unlock()
	f.release(waiting)
}

func (f *forwarder) release(list []queued) {
	f.space.Broadcast()
	for _, q := range list {
		if q.receipt != nil {
			q.receipt.Release()
		}
	}
}
