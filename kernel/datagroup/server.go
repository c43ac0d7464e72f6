package datagroup

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// drainTimeout is how long a pause waits for other nodes.
const drainTimeout = 2 * time.Second

// server serves a local Group to all nodes for one term.
type server struct {
	group    Leader
	location kernel.Location
	client   *Client
	router   *rpc.Router
	link     *link // of this node's consumers; its context is the term

	mu              sync.Mutex
	admit           context.Context // ends with the term or at a pause
	stopAdmit       context.CancelFunc
	pauses          int
	appending       int                        // open append streams
	appenders       map[uint64]*appendServer   // the latest append stream, by client
	consumerServers map[uint64]*consumerServer // by client
	changed         kernel.Notifier            // a stream has ended or confirmed the pause
}

func newServer(ctx context.Context, g *group, local Leader) *server {
	s := &server{
		group:    local,
		location: g.loc,
		client:   g.client,
		router:   g.client.cfg.Router,
		link: g.client.newLink(ctx,
			rand.Uint64(), local.Join, local.SyncAcks),
		appenders:       make(map[uint64]*appendServer),
		consumerServers: make(map[uint64]*consumerServer),
	}
	if epoch := g.client.cfg.RecoveryEpoch; epoch != nil {
		s.link.recoveryEpoch = epoch(g.loc.Group)
	}
	s.admit, s.stopAdmit = context.WithCancel(ctx)
	return s
}

// admission returns a context that lasts while appends are admitted.
func (s *server) admission() context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.admit
}

// pause ends the append streams and asks the other nodes to hold back acks and QoS 2 calls.
func (s *server) pause() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pauses++
	s.stopAdmit()
	for _, c := range s.consumerServers {
		c.setPaused(true)
	}
}

// drain waits until the other nodes have paused and know the outcomes of their appends.
func (s *server) drain(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()

	for ctx.Err() == nil {
		s.mu.Lock()
		busy, changed := s.appending > 0, s.changed.Wait()
		for _, c := range s.consumerServers {
			busy = busy || !c.paused
		}
		s.mu.Unlock()

		if !busy {
			return
		}

		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

func (s *server) resume() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pauses--
	if s.pauses > 0 {
		return
	}
	s.admit, s.stopAdmit = context.WithCancel(s.link.ctx)
	s.link.setPaused(false)
	for _, c := range s.consumerServers {
		c.setPaused(false)
	}
}
