package server

import (
	"context"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
	"github.com/trivium-mq/trivium/kernel/forward"
)

// gateway is the node's edge.Edge together with the leader that it is attached to. It
// keeps client connections open across a failover.
type gateway struct {
	*edge.Edge
	last  atomic.Uint64          // highest leader epoch seen
	host  atomic.Pointer[string] // Raft ID of the most recent leader; nil before the first
	epoch atomic.Uint64          // epoch of the current leader; 0 if there is none
}

// leaderEpoch returns the leader epoch advertised to Kafka clients.
func (d *gateway) leaderEpoch() int32 { return int32(d.last.Load()) }

// openGateway creates the gateway and the protocol servers that use it.
func (n *process) openGateway() error {
	logger := n.log.With().Str("listener", "edge").Logger()
	n.gateway = &gateway{Edge: edge.New(edge.Config{Counters: n.replicas.Counters, Replica: n.replicas, Logger: logger})}
	n.links = forward.NewServer(n.localBroker, n.log)
	n.replicas.OnClients(forward.Greeter{Server: n.links, Back: n.gateway.reattached})
	return n.openServers()
}

// localBroker returns this node's broker while it is the leader, and nil otherwise.
func (n *process) localBroker() *broker.Broker {
	if s := n.leader.get(); s != nil {
		return s.broker
	}
	return nil
}

// leaderInfo identifies the current leader. term is set if this node leads, and leader if
// another node does.
type leaderInfo struct {
	term   *term
	leader string
	epoch  uint64
}

func (n *process) currentLeader() leaderInfo {
	if s := n.leader.get(); s != nil {
		return leaderInfo{term: s, epoch: s.broker.Epoch()}
	}
	if leader, epoch := n.replicas.Leadership(); leader != n.replicas.ID() {
		return leaderInfo{leader: leader, epoch: epoch}
	}
	return leaderInfo{}
}

// leaderID returns the node ID of the current or most recent leader, or -1 if there has
// been none.
func (n *process) leaderID() int32 {
	host := n.gateway.host.Load()
	switch {
	case host == nil:
		return -1
	case *host == n.replicas.ID():
		return int32(n.config.Node.ID)
	}
	if id, err := strconv.ParseInt(n.replicas.NodeName(*host), 10, 32); err == nil {
		return int32(id)
	}
	return -1
}

// watchLeader attaches the gateway to each new leader until the node stops.
func (n *process) watchLeader() {
	var current leaderInfo
	var attaching sync.WaitGroup
	ctx, cancel := context.WithCancel(n.ctx)
	for n.ctx.Err() == nil {
		local, remote := n.leader.change(), n.replicas.Changed()
		if now := n.currentLeader(); now != current {
			cancel() // abort calls to the previous leader
			attaching.Wait()
			current = now
			n.gateway.Set(nil)
			n.gateway.epoch.Store(current.epoch)
			n.gateway.last.Store(max(n.gateway.last.Load(), current.epoch))
			ctx, cancel = context.WithCancel(n.ctx)
			switch {
			case current.term != nil:
				self := n.replicas.ID()
				n.gateway.host.Store(&self)
				n.gateway.Set(edge.Local(current.term.broker))
			case current.leader != "":
				attaching.Go(func() { n.attachRemote(ctx, current.leader) })
			}
		}
		select {
		case <-local:
		case <-remote:
		case <-n.ctx.Done():
		}
	}
	cancel()
	attaching.Wait()
	n.gateway.Close()
}

// attachRetry is the delay between probes of a leader that is not active yet.
const attachRetry = 20 * time.Millisecond

// attachRemote attaches the gateway to a remote leader once that node is active. It gives
// up when ctx is done.
func (n *process) attachRemote(ctx context.Context, leader string) {
	host := forward.NewHost(cancelablePeers{n.replicas, ctx}, leader)
	for ctx.Err() == nil {
		if _, err := host.HasTenant(kernel.DefaultTenant); err == nil {
			n.gateway.host.Store(&leader)
			n.gateway.Set(host)
			return
		}
		select {
		case <-time.After(attachRetry):
		case <-ctx.Done():
		}
	}
}

// cancelablePeers closes all streams and calls to a peer when ctx is canceled. A hung peer
// would otherwise keep them open.
type cancelablePeers struct {
	*broker.Supervisor
	ctx context.Context
}

// OpenClient implements forward.Peers.
func (l cancelablePeers) OpenClient(ctx context.Context, raftID string) (forward.Stream, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	s, err := l.Supervisor.OpenClient(ctx, raftID)
	if err != nil {
		return nil, err
	}
	return &cancelableStream{s, context.AfterFunc(l.ctx, s.Close)}, nil
}

// CallLogin implements forward.Peers.
func (l cancelablePeers) CallLogin(ctx context.Context, raftID string, req []byte) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	answer, err := l.Supervisor.CallLogin(ctx, raftID, req)
	if err != nil && l.ctx.Err() != nil { // not a failed login: the caller retries with the next leader
		return nil, kernel.Errorf(kernel.CodeUnavailable, "", "", "the leader changed during the login")
	}
	return answer, err
}

// cancelableStream is a stream that closes when its cancelablePeers is canceled.
type cancelableStream struct {
	forward.Stream
	stop func() bool
}

// Close implements forward.Stream.
func (c *cancelableStream) Close() {
	c.stop()
	c.Stream.Close()
}

const (
	// graceTimeout limits how long a new leader delays publishes while the clients of all
	// nodes reattach.
	graceTimeout = 1500 * time.Millisecond
	// gracePoll is the interval at which nodes are asked whether their clients have
	// reattached.
	gracePoll = 10 * time.Millisecond
	// graceProbeTimeout limits each such request. A node that does not reply is not waited
	// for.
	graceProbeTimeout = 500 * time.Millisecond
)

// reattached reports whether all connections of this node are attached to the leader of
// the given epoch.
func (d *gateway) reattached(epoch uint64) bool {
	// The epoch must be read first: it changes only while the edge has no host.
	return d.epoch.Load() == epoch && d.Here() || d.Empty()
}

// beginGracePeriod delays publishes until the clients of all reachable nodes have
// reattached. It does nothing on a single node.
func (n *process) beginGracePeriod(b *broker.Broker) {
	var others []string
	for _, m := range n.replicas.Members() {
		if !m.Self && m.Reachable {
			others = append(others, m.Raft)
		}
	}
	if len(others) == 0 {
		return
	}
	begin := time.Now()
	b.BeginGracePeriod(graceTimeout, func(ctx context.Context) {
		var all sync.WaitGroup
		all.Go(func() {
			pollUntil(ctx, func() bool { return n.gateway.reattached(b.Epoch()) })
		})
		for _, node := range others {
			all.Go(func() {
				pollUntil(ctx, func() bool {
					ctx, cancel := context.WithTimeout(ctx, graceProbeTimeout)
					defer cancel()
					here, err := forward.Here(ctx, n.replicas, node, b.Epoch())
					return here || err != nil
				})
			})
		}
		all.Wait()
		n.log.Debug().Dur("took", time.Since(begin)).Bool("complete", ctx.Err() == nil).Msg("failover grace period ended")
	})
}

// pollUntil polls done until it returns true or ctx is canceled.
func pollUntil(ctx context.Context, done func() bool) {
	tick := time.NewTicker(gracePoll)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}
