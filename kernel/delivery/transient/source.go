package transient

import (
	"context"
	"slices"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/transient/transientpb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// source is the receiving end of another node's link. Service.mu guards its fields.
type source struct {
	origin *origin // constant
	cancel context.CancelFunc
	wake   chan struct{} // an Update is due

	// unsent holds the filters that have changed since the last Update. The value is true for a filter that has never
	// been sent on this stream.
	unsent    map[*filter]bool
	delivered uint32 // batches that are not acknowledged yet
	synced    uint64 // see transientpb.Batch
}

// origin records which batches of another process have been delivered. It outlives a stream, so that a batch which is
// sent again on the next stream is not delivered twice.
type origin struct {
	process uint32

	mu     sync.Mutex // held during a delivery, because a replaced stream may still be delivering
	number uint64     // of the last batch
}

// announce tells the other nodes about a new, changed or unused filter. s.mu is held.
func (s *Service) announce(f *filter, created bool) {
	for _, src := range s.sources {
		if len(f.subs) == 0 && src.unsent[f] {
			delete(src.unsent, f)
			continue
		}
		src.unsent[f] = created || src.unsent[f]
		wakeup.Signal(src.wake)
	}
}

// server implements transientpb.TransientServer for one process.
type server struct {
	*Service
	process context.Context
	origins map[string]*origin // by node; Service.mu guards it
}

// origin returns the origin that the first batch of a stream names.
func (s server) origin(first *transientpb.Batch) *origin {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.origins[first.Node]; o == nil || o.process < first.Process {
		s.origins[first.Node] = &origin{process: first.Process}
	}
	return s.origins[first.Node]
}

// Feed implements transientpb.TransientServer.
func (s server) Feed(stream transientpb.Transient_FeedServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(s.process, cancel)()
	defer context.AfterFunc(s.ctx, cancel)()
	from := s.origin(first)
	if from.process != first.Process { // a later process of that node has connected
		return rpc.ErrGone
	}
	src := s.addSource(first.Node, from, cancel)
	defer s.removeSource(first.Node, src)

	go func() { // Recv fails once Feed has returned
		defer cancel()
		feeder := NewFeeder(ctx.Done())
		for {
			b, err := stream.Recv()
			if err != nil || ctx.Err() != nil {
				return
			}
			s.receive(src, &feeder, b)
		}
	}()
	for {
		select {
		case <-src.wake:
		case <-ctx.Done():
			return rpc.ErrNotLeader
		}
		if err := stream.Send(s.nextUpdate(src)); err != nil {
			return err
		}
	}
}

// addSource registers a node's stream in place of its previous one.
func (s *Service) addSource(node string, from *origin, cancel context.CancelFunc) *source {
	s.mu.Lock()
	defer s.mu.Unlock()
	if old := s.sources[node]; old != nil {
		old.cancel()
	}
	src := &source{origin: from, cancel: cancel, wake: make(chan struct{}, 1), unsent: make(map[*filter]bool, len(s.byID))}
	for _, f := range s.byID {
		src.unsent[f] = true
	}
	s.sources[node] = src
	return src
}

func (s *Service) removeSource(node string, src *source) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sources[node] == src {
		delete(s.sources, node)
	}
}

// nextUpdate takes up to about batchBytes of a source's unsent changes.
func (s *Service) nextUpdate(src *source) *transientpb.Update {
	s.mu.Lock()
	defer s.mu.Unlock()

	u, size := &transientpb.Update{}, 0
	for f := range src.unsent {
		if size >= batchBytes {
			u.More = true
			wakeup.Signal(src.wake)
			return u
		}

		delete(src.unsent, f)
		size += messageOverhead + len(f.text)
		if len(f.subs) == 0 {
			u.Dropped = append(u.Dropped, f.id)
			continue
		}
		u.Put = append(u.Put, &transientpb.Filter{
			Id:       f.id,
			Tenant:   []byte(f.tenant.Name()),
			Text:     []byte(f.text),
			Reliable: f.reliable > 0,
			Watch:    f.watch,
		})
		u.Revision = s.cfg.View.State().Revision()
	}

	u.Version = s.version
	u.Delivered = src.delivered
	src.delivered = 0
	return u
}

// receive delivers a batch, unless an earlier stream has, and acknowledges it.
func (s *Service) receive(src *source, feeder *Feeder, b *transientpb.Batch) {
	src.origin.mu.Lock()
	if b.Number > src.origin.number {
		src.origin.number = b.Number
		s.deliverBatch(feeder, b)
	}
	src.origin.mu.Unlock()

	s.mu.Lock()
	src.delivered++
	src.synced = max(src.synced, b.Synced)
	s.mu.Unlock()

	wakeup.Signal(src.wake)
	if b.Synced != 0 {
		s.changed.Broadcast()
	}
}

// deliverBatch passes a batch to this node's subscribers, as one burst.
func (s *Service) deliverBatch(feeder *Feeder, b *transientpb.Batch) {
	burst := new(kernel.Burst).For(len(b.Messages) > 1)
	defer burst.End()

	for _, id := range b.Lost {
		for _, sub := range s.subscribers(id) {
			if sub.entry.QoS > 0 {
				sub.entry.Feed.Disconnect()
			}
		}
	}
	for _, m := range b.Messages {
		var encoded kernelpb.Record
		if err := proto.Unmarshal(m.Record, &encoded); err != nil {
			s.cfg.Discards.Add(kernel.DiscardCorrupt, 1, kernel.DiscardSource{Err: err})
			continue
		}

		r := encoded.Kernel()
		// Origin stays zero, because the publisher's connection is on another node.
		msg := kernel.TransientMessage{Name: string(m.Name), Record: &r, Burst: burst}
		for _, id := range m.Filters {
			plain := id&plainBit != 0
			if plain && slices.Contains(m.Filters, id&^plainBit) {
				continue
			}
			for _, sub := range s.subscribers(id) {
				if s := &sub.entry; sub.since <= m.Version && (!plain || s.MayRead(s.Filter)) {
					feeder.offer(s, &msg)
				}
			}
		}
		feeder.deliverChosen(&msg)
	}
}
