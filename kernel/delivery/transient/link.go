package transient

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/transient/transientpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// A link holds at most linkBytes of unacknowledged messages, and sends about batchBytes at a
	// time. Each message counts messageOverhead more than its size.
	linkBytes       = 16 << 20
	batchBytes      = 256 << 10
	messageOverhead = 128
	// ackTimeout breaks a stream that makes no progress, which ends the wait of its publishers. It
	// exceeds stallBudget, for which the other node may wait for its subscribers.
	ackTimeout = 4 * time.Second
	// A broken link reconnects after redialMin, doubling up to redialMax.
	redialMin = 10 * time.Millisecond
	redialMax = 500 * time.Millisecond
)

// watchBytes is the part of linkBytes that messages for watches may fill. The rest stays free for subscribers.
const watchBytes = linkBytes / 16

// link sends this node's publishes to the subscribers of another process, and keeps that process's filters in the
// routing tables. While the stream is broken, the filters stay and the messages are kept for the next stream, until the
// process ends or the link is full.
type link struct {
	s       *Service
	owner   kernel.ProcessID // this node's process; a later process starts new links
	process kernel.ProcessID
	cancel  context.CancelFunc
	wake    chan struct{}            // there is something to send
	space   kernel.Notifier          // bytes has decreased
	filters map[uint64]*remoteFilter // by ID; only run uses it

	mu       sync.Mutex
	up       bool     // the stream works
	closed   bool     // no further stream is opened
	version  uint64   // of the latest Update
	fetched  bool     // the routing tables have the filters of an Update
	routed   uint64   // the version of that Update
	overdue  bool     // a wait for filters has timed out since then
	queue    []*batch // unacknowledged, oldest first
	finished uint64   // batches that have left queue; they are numbered from 1
	sent     int      // batches of queue that were sent on the current stream
	bytes    int
	lost     map[uint64]struct{} // filters that missed a reliable message and were not told yet
	watchdog *rpc.Watchdog       // ends the stream; runs while queue is not empty
}

// remoteFilter is a filter of the other process.
type remoteFilter struct {
	tenant *metacache.Tenant
	entry  *routing.Subscription
	stale  bool // the current stream has not sent it
}

type batch struct {
	transientpb.Batch
	bytes    int
	notes    []note // one for each message
	receipts []Receipt
}

// note holds what is needed to report the loss of a message.
type note struct {
	tenant   string
	reliable bool
	watched  bool // it is only for watches, so its loss is no discard
}

func (s *Service) startLink(self string, owner, process kernel.ProcessID) *link {
	ctx, cancel := context.WithCancel(s.ctx)
	l := &link{
		s:       s,
		owner:   owner,
		process: process,
		cancel:  cancel,
		wake:    make(chan struct{}, 1),
		filters: make(map[uint64]*remoteFilter),
		lost:    make(map[uint64]struct{}),
	}
	s.running.Go(func() { l.run(ctx, self) })
	return l
}

// run keeps a stream open until ctx ends.
func (l *link) run(ctx context.Context, self string) {
	redial := wakeup.Backoff{Min: redialMin, Max: redialMax}
	for ctx.Err() == nil {
		err := l.serve(ctx, self)
		if wasUp := l.reset(); wasUp {
			redial.Reset()
			l.s.cfg.Logger.Debug().Err(err).Uint32("process", uint32(l.process)).
				Msg("lost the link to a node's non-durable subscribers; reconnecting")
		}
		redial.Wait(ctx)
	}
	for id := range l.filters {
		l.dropFilter(id)
	}
	l.close()
}

// serve runs one stream until it fails.
func (l *link) serve(ctx context.Context, self string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l.mu.Lock()
	l.watchdog = rpc.StartWatchdog(ackTimeout, l.oldestBytes, cancel)
	if len(l.queue) == 0 {
		l.tail() // asks for an Update
	}
	l.mu.Unlock()

	g, ctx := errgroup.WithContext(ctx)
	stream, err := transientpb.NewTransientClient(l.s.cfg.Router.At(kernel.Location{Process: l.process})).Feed(ctx)
	if err != nil {
		return err
	}
	l.watchdog.Watch(stream)
	if err := stream.Send(&transientpb.Batch{Node: self, Process: uint32(l.owner)}); err != nil {
		return err
	}
	versions := make(chan uint64, 1)
	g.Go(func() error { return l.write(ctx, stream) })
	g.Go(func() error { return l.read(ctx, stream, versions) })
	g.Go(func() error { return l.answerSyncs(ctx, versions) })
	return g.Wait()
}

// oldestBytes returns the size of the batch whose acknowledgement is due next.
func (l *link) oldestBytes() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.queue) == 0 {
		return 0
	}
	return l.queue[0].bytes
}

// tail returns the batch that is being filled and wakes the writer. l.mu is held.
func (l *link) tail() *batch {
	if len(l.queue) == 0 {
		l.watchdog.Reset()
	}
	if n := len(l.queue); n == 0 || l.queue[n-1].Number != 0 || l.queue[n-1].bytes >= batchBytes {
		l.queue = append(l.queue, &batch{})
		wakeup.Signal(l.wake)
	}
	return l.queue[len(l.queue)-1]
}

// send queues a message. If the link is full, a reliable message waits until stop is closed;
// any other is discarded. The receipt, which may be nil, is held until the message has been
// delivered or the stream breaks. send returns the number of the message's batch, or 0 if it has none.
func (l *link) send(m *transientpb.Message, n note, receipt Receipt, burst *kernel.Burst, stop <-chan struct{}) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	for waiting := n.reliable; waiting && l.up && l.bytes >= linkBytes; {
		space := l.space.Wait()
		l.mu.Unlock()
		burst.End()
		select {
		case <-space:
		case <-stop:
			waiting = false
		}
		l.mu.Lock()
	}

	full := l.bytes >= linkBytes || (n.watched && l.bytes >= watchBytes)
	if l.closed || full {
		l.discard(m, n)
		return 0
	}

	m.Version = l.version
	b, size := l.tail(), messageOverhead+len(m.Name)+len(m.Record)+8*len(m.Filters)
	b.Messages, b.notes = append(b.Messages, m), append(b.notes, n)
	b.bytes, l.bytes = b.bytes+size, l.bytes+size
	if n.reliable && receipt != nil && l.up {
		receipt.Hold()
		b.receipts = append(b.receipts, receipt)
	}
	return l.finished + uint64(len(l.queue))
}

// hasFinished reports whether a batch has been delivered, or the stream is broken.
func (l *link) hasFinished(number uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.finished >= number || !l.up
}

// awaitBatch waits until hasFinished is true or ctx ends.
func (l *link) awaitBatch(ctx context.Context, number uint64) error {
	for {
		released := l.space.Wait()
		if l.hasFinished(number) {
			return nil
		}
		select {
		case <-released:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// discard counts a message that may not have been delivered. l.mu is held.
func (l *link) discard(m *transientpb.Message, n note) {
	if n.watched {
		return
	}

	l.s.cfg.Discards.Add(kernel.DiscardUnreachable, 1, kernel.DiscardSource{Tenant: n.tenant})
	if n.reliable {
		for _, id := range m.Filters {
			l.lost[id] = struct{}{}
		}
		wakeup.Signal(l.wake)
	}
}

// write sends the batches in order.
func (l *link) write(ctx context.Context, stream transientpb.Transient_FeedClient) error {
	for {
		for b := l.next(); b != nil; b = l.next() {
			if err := stream.Send(&b.Batch); err != nil {
				return err
			}
		}
		select {
		case <-l.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// next returns the next batch to send, or nil. It reports all losses so far, ahead of any
// later message.
func (l *link) next() *batch {
	l.mu.Lock()
	defer l.mu.Unlock()

	if len(l.lost) > 0 {
		l.tail()
	}
	if l.sent == len(l.queue) {
		return nil
	}

	b := l.queue[l.sent]
	l.sent++
	if b.Number != 0 { // it is sent again, and precedes the new losses
		return b
	}

	b.Number = l.finished + uint64(l.sent)
	for id := range l.lost {
		b.Lost = append(b.Lost, id)
	}
	clear(l.lost)
	return b
}

// read applies updates, and passes each new version to versions.
func (l *link) read(ctx context.Context, stream transientpb.Transient_FeedClient, versions chan uint64) error {
	for _, f := range l.filters {
		f.stale = true
	}
	for first, answered := true, uint64(0); ; {
		u, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := l.s.cfg.Controller.AwaitRevision(ctx, u.Revision); err != nil {
			return err
		}

		// A message that is routed by the new filters must carry the new version.
		l.mu.Lock()
		l.up, l.version = true, max(l.version, u.Version)
		l.mu.Unlock()

		for _, f := range u.Put {
			l.putFilter(f)
		}
		for _, id := range u.Dropped {
			l.dropFilter(id)
		}

		if u.More {
			continue
		}
		if first {
			l.dropStaleFilters()
			first = false
		}

		l.setRouted(u.Version)
		l.acknowledge(int(u.Delivered))
		if u.Version > answered {
			answered = u.Version
			select {
			case <-versions: // the later version includes it
			default:
			}
			versions <- u.Version
		}
	}
}

// answerSyncs confirms each version once the earlier retained publishes have completed.
func (l *link) answerSyncs(ctx context.Context, versions <-chan uint64) error {
	for {
		select {
		case version := <-versions:
			if err := l.s.Retains.wait(ctx); err != nil {
				return err
			}
			l.mu.Lock()
			l.tail().Synced = version
			l.mu.Unlock()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (l *link) putFilter(f *transientpb.Filter) {
	t, ok := l.s.cfg.View.Tenant(string(f.Tenant))
	if !ok {
		return
	}

	entry := &routing.Subscription{ID: l.s.ids.Add(1), Filter: string(f.Text), Handle: f.Id, Watch: f.Watch, Link: l}
	if old := l.filters[f.Id]; old != nil {
		t, entry.ID = old.tenant, old.entry.ID
	}
	if f.Reliable {
		entry.QoS = 1
	}
	if !kernel.HasWildcard(entry.Filter) {
		plain := *entry
		plain.Handle |= plainBit
		entry.Plain = &plain
	}
	l.filters[f.Id] = &remoteFilter{tenant: t, entry: entry}
	t.PutSubscription(entry)
}

func (l *link) dropFilter(id uint64) {
	if f := l.filters[id]; f != nil {
		f.tenant.DropSubscription(f.entry)
		delete(l.filters, id)
	}
}

func (l *link) dropStaleFilters() {
	for id, f := range l.filters {
		if f.stale {
			l.dropFilter(id)
		}
	}
}

// acknowledge removes the n oldest batches, which were delivered.
func (l *link) acknowledge(n int) {
	l.mu.Lock()
	n = min(n, l.sent)
	if n == 0 {
		l.mu.Unlock()
		return
	}

	done := l.queue[:n]
	l.finished += uint64(n)
	l.queue, l.sent = l.queue[n:], l.sent-n
	for _, b := range done {
		l.bytes -= b.bytes
	}

	l.watchdog.Stop()
	if len(l.queue) > 0 {
		l.watchdog.Reset()
	}
	l.mu.Unlock()
	l.release(done)
}

// reset is called after a stream has ended. It keeps the unacknowledged batches for the next stream, and ends the waits
// of their publishers. It reports whether the stream had worked.
func (l *link) reset() (wasUp bool) {
	l.mu.Lock()
	l.watchdog.Stop()
	wasUp = l.up
	l.up = false
	l.sent = 0
	var receipts []Receipt
	for _, b := range l.queue {
		receipts = append(receipts, b.receipts...)
		b.receipts = nil
	}
	l.mu.Unlock()
	l.release([]*batch{{receipts: receipts}})
	return wasUp
}

// close discards the messages that are left after the last reset.
func (l *link) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, b := range l.queue {
		for i, m := range b.Messages {
			l.discard(m, b.notes[i])
		}
	}
	l.queue = nil
	l.bytes = 0
}

// release wakes the publishers that wait for batches which have left the queue.
func (l *link) release(batches []*batch) {
	l.space.Broadcast()
	for _, b := range batches {
		for _, r := range b.receipts {
			r.Release()
		}
	}
	clear(batches)
}

// setRouted records that the routing tables have a version of the filters.
func (l *link) setRouted(version uint64) {
	l.mu.Lock()
	advanced := !l.fetched || version > l.routed
	l.fetched = true
	l.routed = version
	l.overdue = false
	l.mu.Unlock()
	if advanced {
		l.s.changed.Broadcast()
	}
}

// lacks reports whether publishers must wait for a version of the filters. With giveUp, they do
// not wait for this link again until it works.
func (l *link) lacks(version uint64, giveUp bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	lacks := !l.overdue && (!l.fetched || l.routed < version)
	l.overdue = l.overdue || (lacks && giveUp)
	return lacks
}
