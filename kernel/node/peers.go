package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// transferTimeout bounds a leadership transfer.
const transferTimeout = 2 * time.Second

// Alone reports whether the node is the only member of its cluster, as far as it
// knows.
func (n *Node) Alone() bool {
	servers := n.Store.Raft().Servers()
	return !n.Identity.Joined() && len(servers) <= 1
}

// Leader returns the Raft ID of the data group's leader, or "" if unknown.
func (n *Node) Leader() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leader
}

// Leadership returns the data group's leader and term. It may be ahead of Leader and
// Changed.
func (n *Node) Leadership() (leader string, epoch uint64) {
	l := n.Store.Raft().Leadership()
	return l.LeaderID, l.Term
}

// CheckRemoteLeader returns nil if another node leads, and otherwise the reason clients
// cannot be forwarded.
func (n *Node) CheckRemoteLeader() error {
	if err := n.Failed(); err != nil {
		return err
	}
	switch n.Leader() {
	case "":
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the cluster has no leader")
	case n.ID():
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "this node was elected leader and is still starting")
	}
	return nil
}

// Joined returns a channel that is closed once the node has joined all its Raft groups.
func (n *Node) Joined() <-chan struct{} {
	if n.Cluster != nil {
		return n.Cluster.JoinComplete()
	}
	alone := make(chan struct{})
	close(alone)
	return alone
}

// TransferLeadership moves leadership to a caught-up voter, if any. Close the broker
// first so that clients detach cleanly.
func (n *Node) TransferLeadership(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, transferTimeout)
	defer cancel()
	n.commitPendingAcks(ctx)
	to := n.transferCandidates()
	for _, g := range []*raftgroup.Group{n.Store.Raft(), n.Catalog.Raft()} {
		if leads, _ := g.Leader(); !leads || Voters(g) < 2 {
			continue
		}
		err := errNoCandidate
		for len(to) > 0 && err != nil { // a node that fails the first transfer is not tried for the second
			if err = g.TransferLeadershipTo(ctx, to[0]); err != nil {
				to = to[1:]
			}
		}
		if err != nil {
			err = g.TransferLeadership(ctx)
		}
		if err != nil {
			n.log.Warn().Err(err).Msg("failed to transfer leadership; the other nodes will hold an election")
		}
	}
}

// OnYield sets the function that closes the broker before a leadership transfer. It must
// finish when ctx ends. Call OnYield before serving.
func (n *Node) OnYield(fn func(ctx context.Context)) { n.yield = fn }

// yieldTime is how long clients get to detach before a leadership transfer.
const yieldTime = 500 * time.Millisecond

// flushTime is how long a transfer waits for pending acks. On a slower disk those
// messages are redelivered.
const flushTime = 200 * time.Millisecond

// commitPendingAcks commits the closed broker's last acks so that the next leader does
// not redeliver the messages.
func (n *Node) commitPendingAcks(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	n.Store.CommitAcks(ctx)
}

// transferTo moves leadership of both groups to one node.
func (n *Node) transferTo(ctx context.Context, to string) error {
	if err := n.Store.Raft().Answers(ctx, to); err != nil {
		return err // do not detach clients for an unreachable target
	}
	if n.yield != nil {
		yield, cancel := context.WithTimeout(ctx, yieldTime)
		n.yield(yield)
		cancel()
	}
	n.commitPendingAcks(ctx)
	err := n.Store.Raft().TransferLeadershipTo(ctx, to)
	// A node with a slow disk learns late that the transfer succeeded, and clients wait
	// until the catalog follows. If the transfer failed, catalog leadership moves back.
	if err != nil && (!errors.Is(err, raftgroup.ErrUnknown) || !n.slowOnDisk()) {
		return err
	}
	if leads, _ := n.Catalog.Raft().Leader(); leads {
		return cmp.Or(err, n.Catalog.Raft().TransferLeadershipTo(ctx, to))
	}
	return err
}

var errNoCandidate = errors.New("no other node is known to be up")

// transferCandidates lists the voters that can lead, with lagging nodes and unhealthy
// disks last.
func (n *Node) transferCandidates() []string {
	var list, behind []string
	for _, m := range n.Members() {
		switch {
		case !m.Reachable || m.Self || m.Learner || m.Draining:
		case m.Behind || n.Cluster.HandsBack(m.Raft):
			behind = append(behind, m.Raft)
		default:
			list = append(list, m.Raft)
		}
	}
	return append(list, behind...)
}

func Voters(g *raftgroup.Group) (n int) {
	for _, s := range g.Servers() {
		if !s.Learner {
			n++
		}
	}
	return n
}

// DialTunnel opens a connection to the leader. meta is passed to its AcceptTunnel.
func (n *Node) DialTunnel(ctx context.Context, meta []byte) (net.Conn, error) {
	leader := n.Leader()
	if err := n.CheckRemoteLeader(); err != nil {
		return nil, err
	}
	if n.Cluster == nil {
		return nil, errNoPeers()
	}
	return n.Cluster.DialTunnel(ctx, leader, meta)
}

// AcceptTunnel returns the next connection that another node has opened to this one.
// It returns an error when the node closes.
func (n *Node) AcceptTunnel() (net.Conn, []byte, error) {
	if n.Cluster == nil {
		<-n.ctx.Done()
		return nil, nil, StoppingError()
	}
	return n.Cluster.AcceptTunnel()
}

// Members lists the cluster's nodes by ID, or nil without a cluster.
func (n *Node) Members() []cluster.Member {
	if n.Cluster == nil {
		return nil
	}
	return n.Cluster.Members()
}

// NodeName returns the node name for a Raft ID, or the ID if it is unknown.
func (n *Node) NodeName(raftID string) string {
	for _, m := range n.Members() {
		if m.Raft == raftID {
			return m.Node
		}
	}
	return raftID
}

// Nodes returns the status of the cluster's nodes, or nil without a cluster. With ask it
// queries them, which may take a second; otherwise it uses their last heartbeats.
func (n *Node) Nodes(ask bool) []kernel.ClusterNode {
	if n.Cluster == nil {
		return nil
	}
	if ask {
		return n.Cluster.Status().Nodes
	}
	return n.Cluster.Known().Nodes
}

// clustered reports whether other nodes can reach this one.
func (n *Node) clustered() bool { return n.cfg.Cluster.Listen != "" && n.cfg.Cluster.Listen != "off" }

// checkClusterListener refuses to run a member of a multi-node cluster without a cluster
// listener: it would wait for a quorum forever.
func (n *Node) checkClusterListener() error {
	if n.clustered() {
		return nil
	}
	members := max(len(n.Catalog.Raft().Servers()), len(n.Store.Raft().Servers()))
	if members > 1 || members == 0 && n.Identity.Joined() {
		return fmt.Errorf("%w: %s belongs to a cluster with other nodes, but cluster.listen is off: "+
			"start with --cluster HOST:PORT, or run `trivium recover --force-new-cluster` if the other nodes are permanently lost", datadir.ErrCluster, n.cfg.DataDir)
	}
	return nil
}

// openCluster opens the cluster listener, then joins the cluster or announces a restart.
func (n *Node) openCluster(ctx context.Context, fsys vfs.FS, dir string) error {
	c := &n.cfg.Cluster
	l, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("%w: %w", datadir.ErrCluster, err)
	}
	f, seeds := &n.Identity, c.Join
	if n.rejoin != nil {
		seeds = append(slices.Clone(seeds), cluster.Addresses(fsys, dir, n.rejoin.Former.Cluster)...)
	}
	n.Cluster, err = cluster.Open(cluster.Config{
		Identity: cluster.Identity{Node: f.Node, Raft: f.RaftID(), Cluster: f.Cluster, Incarnation: f.Incarnation},
		Listener: l, Advertise: c.Advertise, Seeds: seeds, Former: n.rejoin.Previous(), TLS: c.TLS, FS: fsys, Dir: dir, Listeners: c.Listeners,
		Secret: f.Secret, Version: n.cfg.Version, Low: n.lowOnDisk, Slow: n.slowOnDisk, Clock: kernel.Millis, OnClock: n.followClock, OnRefused: n.onRejected, Logger: n.log,
	})
	if err != nil {
		return fmt.Errorf("%w: %w", datadir.ErrCluster, err)
	}
	if f.Cluster != "" {
		return n.Cluster.Announce(ctx)
	}
	w, err := n.Cluster.Join(ctx)
	switch {
	case errors.Is(err, cluster.ErrBootstrap):
		f.Bootstrap()
		n.Cluster.SetBootstrapped(f.Cluster, f.Secret)
	case err != nil:
		return err
	default:
		f.Cluster, f.Secret = w.Cluster, w.Secret
	}
	if r := n.rejoin; r != nil {
		n.log.Warn().Str("dir", r.Aside).Msg("rejoined the cluster; the corrupt data was moved to this directory and can be deleted")
		return r.Complete(fsys, dir, *f)
	}
	return datadir.WriteIdentity(fsys, dir, *f)
}

// Refused returns the reason the cluster rejected this node, or nil. Restarting does not
// help.
func (n *Node) Refused() error {
	if n.Cluster == nil {
		return nil
	}
	return n.Cluster.Refused()
}

// onRejected stops a node that the cluster has rejected.
func (n *Node) onRejected(r *cluster.Refusal) { n.Fail(r) }

// followClock keeps a follower's clock in step with the leader's.
func (n *Node) followClock(raftID string, ms int64) {
	if raftID == n.Leader() && raftID != n.ID() && !n.cfg.Serving() {
		kernel.Follow(ms)
	}
}

// attach registers this node's replicas with the cluster.
func (n *Node) attach() {
	n.background.Go(n.catchUp)
	if n.Cluster == nil {
		return
	}
	n.Cluster.Attach(cluster.Replicas{Catalog: n.Catalog, Groups: []cluster.Group{
		{ID: metasvc.CatalogGroup, Raft: n.Catalog.Raft(), Barrier: n.catalogBarrier},
		{ID: datadir.DataGroup, Raft: n.Store.Raft(), FullyReplicated: n.eligible, Segment: func(id uint64) (cluster.Segment, int64, error) {
			return n.Store.OpenSegment(id)
		}, Barrier: n.Store.Checkpoint, HandOver: n.transferTo},
	}})
	n.background.Go(n.colocateLeaders)
}

// eligible reports whether the leadership may be passed on to this node.
func (n *Node) eligible() bool { return n.Store.FullyReplicated() && n.Store.Raft().MayVote() }

// transport returns the transport factory of a Raft group, or nil without a cluster
// listener.
func (n *Node) transport(group uint32) func() (raft.Transport, error) {
	if n.Cluster == nil {
		return nil
	}
	return func() (raft.Transport, error) { return n.Cluster.Transport(group) }
}

// source is where the placement group gets segments that this node lacks.
func (n *Node) source() placement.Source {
	if n.Cluster == nil {
		return nil
	}
	return n.Cluster
}

func (n *Node) timing() raftgroup.Timing {
	return raftgroup.Timing{Heartbeat: n.cfg.Cluster.Heartbeat, Lease: n.cfg.Cluster.Heartbeat * 4 / 5}
}

// barrier returns a log index that covers everything confirmed before the call,
// whichever node leads the group.
func (n *Node) barrier(ctx context.Context, group uint32) (uint64, error) {
	switch {
	case n.Cluster != nil:
		return n.Cluster.Barrier(ctx, group)
	case group == datadir.DataGroup:
		return n.Store.Checkpoint(ctx)
	default:
		return n.catalogBarrier(ctx)
	}
}

func (n *Node) catalogBarrier(ctx context.Context) (uint64, error) {
	g := n.Catalog.Raft()
	if err := g.VerifyLeader(ctx); err != nil {
		return 0, kernel.Errorf(kernel.CodeUnavailable, "", "", "this node is not the catalog leader: %v", err)
	}
	return g.DispatchedIndex(), nil
}

// OnClients sets the server for clients forwarded by other nodes. It applies whether or
// not this node leads, and does nothing without a cluster.
func (n *Node) OnClients(s cluster.ClientServer) {
	if n.Cluster != nil {
		n.Cluster.OnClients(s)
	}
}

// OpenClient opens a stream to the node with the given Raft ID on behalf of a local
// client. Errors are CodeUnavailable and have no side effects.
func (n *Node) OpenClient(ctx context.Context, raftID string) (cluster.Stream, error) {
	if n.Cluster == nil {
		return nil, errNoPeers()
	}
	s, err := n.Cluster.OpenClient(ctx, raftID)
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return s, nil
}

// CallLogin sends a login or coordinator request to a node. Errors are CodeUnavailable
// or ctx's.
func (n *Node) CallLogin(ctx context.Context, raftID string, req []byte) ([]byte, error) {
	if n.Cluster == nil {
		return nil, errNoPeers()
	}
	b, err := n.Cluster.CallLogin(ctx, raftID, req)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return b, nil
}

func errNoPeers() error {
	return kernel.Errorf(kernel.CodeUnavailable, "", "", "the node has no peers")
}
