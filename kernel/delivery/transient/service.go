// Package transient delivers publishes from memory to non-durable subscriptions on all nodes.
//
// A subscription is an entry of its own node's routing table. Every other node has one entry per distinct filter, and
// sends one copy of a matching message to each interested node. It does so over a link: a stream that carries the
// sender's messages one way, and the receiver's filters and acknowledgements back. A single node has no links.
//
// A subscriber that must get messages at least once never sees a gap. What exceeds its buffer can wait on disk; see
// package spill. If a message is lost because there is no room for it there or in a link, the subscriber is disconnected
// before it gets a later message.
package transient

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/transient/transientpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Config holds the dependencies of a Service.
type Config struct {
	Router     *rpc.Router
	View       *metacache.View
	Controller *controller.Client
	Discards   *kernel.Discards
	Logger     zerolog.Logger
}

// Service holds a node's non-durable subscriptions and its links. It is safe for concurrent use.
type Service struct {
	// Retains tracks this node's retained publishes for Sync.
	Retains Barrier

	cfg     Config
	ctx     context.Context
	cancel  context.CancelFunc
	unwatch func()
	running sync.WaitGroup
	wake    chan struct{}   // the processes or wanted have changed
	changed kernel.Notifier // another node has made progress, or ready was set
	ids     atomic.Uint64   // of entries in routing tables

	// wanted counts the events after which this node may lack the filters of other nodes: its own registration, and the
	// announcements of others. ready catches up with wanted once the node has those filters.
	wanted, ready atomic.Uint64
	announcedAt   atomic.Uint64 // catalog revision of the latest announcement
	announcer     announcer

	mu      sync.Mutex
	filters map[filterKey]*filter
	byID    map[uint64]*filter
	version uint64
	sources map[string]*source // by node
	links   map[kernel.ProcessID]*link
}

// New starts a Service.
func New(cfg Config) *Service {
	s := &Service{
		cfg:     cfg,
		wake:    make(chan struct{}, 1),
		filters: make(map[filterKey]*filter),
		byID:    make(map[uint64]*filter),
		sources: make(map[string]*source),
		links:   make(map[kernel.ProcessID]*link),
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.announcer.turn = make(chan struct{}, 1)
	s.unwatch = cfg.View.Watch(s.watch)
	cfg.Controller.OnProcess(func(ctx context.Context, id kernel.ProcessID) {
		cfg.Router.Register(ctx, kernel.Location{Process: id},
			&transientpb.Transient_ServiceDesc, server{s, ctx, make(map[string]*origin)})
		s.wanted.Add(1)
		wakeup.Signal(s.wake)
	})
	s.running.Go(s.run)
	return s
}

// watch implements metacache.Watcher.
func (s *Service) watch(_, after *catalog.State, changes []catalog.Op) {
	announced := changes == nil
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.RegisterProcess, catalog.EndProcess:
			wakeup.Signal(s.wake)
		case catalog.PutValue:
			announced = announced || strings.HasPrefix(op.Key, announcementPrefix)
		}
	}
	if announced {
		s.announcedAt.Store(after.Revision())
		s.wanted.Add(1)
		wakeup.Signal(s.wake)
	}
}

// Close ends the links. Messages that they still hold are counted as discarded.
func (s *Service) Close() {
	s.unwatch()
	s.cancel()
	s.running.Wait()
}

// run keeps a link to every other process, and fetches their filters when they are wanted.
func (s *Service) run() {
	for fetched := uint64(0); ; {
		s.updateLinks()
		if wanted := s.wanted.Load(); wanted != fetched {
			fetched = wanted
			s.running.Go(func() { s.fetchFilters(wanted) })
		}
		select {
		case <-s.wake:
		case <-s.ctx.Done():
			return
		}
	}
}

// peers returns this node's Raft ID, and the processes of the other nodes with theirs. Both
// are empty until this process is in the catalog.
func (s *Service) peers() (self string, others map[kernel.ProcessID]string) {
	state := s.cfg.View.State()
	self, ok := state.Process(s.cfg.Controller.Process())
	state.Processes(func(id kernel.ProcessID, node string) {
		if !ok || node == self {
			return
		}
		if others == nil {
			others = make(map[kernel.ProcessID]string)
		}
		others[id] = node
	})
	return self, others
}

func (s *Service) updateLinks() {
	owner := s.cfg.Controller.Process()
	self, others := s.peers()
	if self == "" {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	for id, l := range s.links {
		if others[id] == "" || l.owner != owner {
			l.cancel()
			delete(s.links, id)
		}
	}

	for id := range others {
		if s.links[id] == nil {
			s.links[id] = s.startLink(self, owner, id)
		}
	}
}
