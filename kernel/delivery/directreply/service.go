// Package directreply delivers replies straight to the connection of a requester, on any node.
//
// The name of a reply address contains the requester's process, so an address needs no entry in the catalog and no
// message to another node. Replies are kept only in memory. They arrive in order and at most once. Lost replies are
// counted as discards.
package directreply

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/directreply/directreplypb"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/record"
)

// stallTime is how long a publisher waits for a node that does not answer.
const stallTime = time.Second

// Config holds the dependencies of a Service.
type Config struct {
	Router     *rpc.Router
	Controller *controller.Client
	Discards   *kernel.Discards
}

// Service holds a node's reply addresses and its replies to other nodes. It is safe for
// concurrent use.
type Service struct {
	cfg      Config
	ctx      context.Context
	cancel   context.CancelFunc
	running  sync.WaitGroup // Add needs mu
	sequence atomic.Uint64  // of the last batch that was sent

	mu         sync.RWMutex
	closed     bool
	listeners  map[string]*Listener // by name
	forwarders map[kernel.ProcessID]*forwarder
}

// New returns a Service.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, listeners: make(map[string]*Listener), forwarders: make(map[kernel.ProcessID]*forwarder)}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	cfg.Controller.OnProcess(func(ctx context.Context, id kernel.ProcessID) {
		cfg.Router.Register(ctx, kernel.Location{Process: id}, &directreplypb.Replies_ServiceDesc,
			&server{s: s, delivered: make(map[kernel.ProcessID]uint64)})
	})
	return s
}

// Close waits briefly for the replies to other nodes, and counts the rest as discarded.
func (s *Service) Close() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	defer s.cancel()
	defer time.AfterFunc(stallTime, s.cancel).Stop()
	s.running.Wait()
}

// Receiver is the adapter's side of a reply address.
type Receiver interface {
	// Reply passes one reply, which is valid only during the call, and reports whether there was
	// space for it. It may be called concurrently and must not block.
	Reply(v *kernel.View) bool
}

// Listener is a reply address of this node.
type Listener struct {
	s        *Service
	tenant   string
	name     string
	counters *kernel.TrafficCounters
	to       Receiver
}

// Listen creates a reply address for a connection of a process. The caller must close it.
func (s *Service) Listen(process kernel.ProcessID, tenant string, counters *kernel.TrafficCounters, to Receiver) *Listener {
	l := &Listener{s: s, tenant: tenant, name: kernel.ReplyName(process), counters: counters, to: to}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listeners[l.name] = l
	return l
}

// Name returns the routing key that reaches the address through the default exchange.
func (l *Listener) Name() string { return l.name }

// Close deletes the address. Replies in progress may still reach it. Close is idempotent.
func (l *Listener) Close() {
	l.s.mu.Lock()
	defer l.s.mu.Unlock()
	delete(l.s.listeners, l.name)
}

// listener returns a reply address of this node, or nil.
func (s *Service) listener(tenant, name string) *Listener {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if l := s.listeners[name]; l != nil && l.tenant == tenant {
		return l
	}
	return nil
}

// remoteProcess returns the running process of another node that a name refers to, or 0.
func (s *Service) remoteProcess(name string) kernel.ProcessID {
	id := kernel.ProcessOfReply(name)
	if _, running := s.cfg.Controller.State().Process(id); !running || id == s.cfg.Controller.Process() {
		return 0
	}
	return id
}

// MayExist reports whether a reply address may have a requester. Unlike Exists it calls no other node, and assumes that
// every address of another running process exists.
func (s *Service) MayExist(tenant, name string) bool {
	return s.listener(tenant, name) != nil || s.remoteProcess(name) != 0
}

// Exists reports whether a reply address has a requester. It asks the node of the address, and returns true if that
// node has not answered within a second.
func (s *Service) Exists(tenant, name string) bool {
	id := s.remoteProcess(name)
	if id == 0 {
		return s.listener(tenant, name) != nil
	}
	if s.cfg.Controller.State().ProcessFenced(id) {
		return true
	}
	ctx, cancel := context.WithTimeout(s.ctx, stallTime)
	defer cancel()
	resp, err := s.at(id).Find(ctx, &directreplypb.Address{Tenant: []byte(tenant), Name: []byte(name)})
	return resp.GetFound() || kernel.UnavailableOrUnknown(err)
}

func (s *Service) at(id kernel.ProcessID) directreplypb.RepliesClient {
	return directreplypb.NewRepliesClient(s.cfg.Router.At(kernel.Location{Process: id}))
}

// Send delivers the reply r and keeps no reference to it. Send may wait for buffer space until stop is closed. If the
// address is on another node, receipt is held until that node has the reply or has not answered for stallTime. receipt
// may be nil.
func (s *Service) Send(tenant, name string, r *kernel.Record, receipt transient.Receipt, stop <-chan struct{}) {
	var b record.Builder
	b.SetAttributes(record.AttrBrokerEncoded)
	b.Append(r)
	id := s.remoteProcess(name)
	if id == 0 {
		s.deliver(tenant, name, b.Bytes())
		return
	}
	to := &directreplypb.Address{Tenant: []byte(tenant), Name: []byte(name)}
	s.forwarder(id).send(&directreplypb.Reply{To: to, Record: b.Bytes()}, receipt, stop)
}

// deliver passes a batch of one record to an address of this node.
func (s *Service) deliver(tenant, name string, batch kernel.Batch) {
	l := s.listener(tenant, name)
	if l == nil {
		s.discard(kernel.DiscardUnroutable, tenant)
		return
	}

	err := batch.EachRecord(func(v *kernel.View) bool {
		if l.to.Reply(v) {
			l.counters.Out.Add(1)
			l.counters.OutBytes.Add(uint64(len(v.Value)))
		} else {
			s.discard(kernel.DiscardSlowSubscriber, tenant)
		}
		return true
	})

	if err != nil {
		s.discard(kernel.DiscardCorrupt, tenant)
	}
}

// discard counts a reply. The warning omits its address, which is a secret of the requester.
func (s *Service) discard(reason kernel.DiscardReason, tenant string) {
	s.cfg.Discards.Add(reason, 1, kernel.DiscardSource{Tenant: tenant, Topic: "amq.rabbitmq.reply-to"})
}

// server implements directreplypb.RepliesServer for one process.
type server struct {
	s *Service

	mu        sync.Mutex
	delivered map[kernel.ProcessID]uint64 // the last sequence number, by sender
}

// Deliver implements directreplypb.RepliesServer.
func (s *server) Deliver(_ context.Context, b *directreplypb.Batch) (*kernelpb.Empty, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last, known := s.delivered[kernel.ProcessID(b.Sender)]
	if !known {
		deleteEnded(s.s, s.delivered)
	}
	if b.Sequence > last {
		s.delivered[kernel.ProcessID(b.Sender)] = b.Sequence
		for _, r := range b.Replies {
			s.s.deliver(string(r.To.GetTenant()), string(r.To.GetName()), r.Record)
		}
	}
	return &kernelpb.Empty{}, nil
}

// Find implements directreplypb.RepliesServer.
func (s *server) Find(_ context.Context, a *directreplypb.Address) (*directreplypb.FindResponse, error) {
	return &directreplypb.FindResponse{Found: s.s.listener(string(a.Tenant), string(a.Name)) != nil}, nil
}

// deleteEnded deletes the entries of processes that have ended.
func deleteEnded[V any](s *Service, m map[kernel.ProcessID]V) {
	state := s.cfg.Controller.State()
	for id := range m {
		if state.ProcessEnded(id) {
			delete(m, id)
		}
	}
}
