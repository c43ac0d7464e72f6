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

// handOverTime bounds the search for a node that takes a leadership over.
const handOverTime = 2 * time.Second

// Alone reports whether the node is the only member of its cluster, as far as it
// knows.
func (n *Node) Alone() bool {
	servers := n.Store.Raft().Servers()
	return !n.Identity.Joined() && len(servers) <= 1
}

// Leader returns the node that leads the placement group as far as this one knows,
// "" if nobody does.
func (n *Node) Leader() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.leader
}

// Leadership is Leader, and what Broker.Epoch says there. It may be news before Leader
// says so and Changed tells.
func (n *Node) Leadership() (leader string, epoch uint64) {
	l := n.Store.Raft().Leadership()
	return l.LeaderID, l.Term
}

// Served returns nil when another node leads, and so serves or is about to; else why
// clients of this one cannot be served by others.
func (n *Node) Served() error {
	if err := n.Failed(); err != nil {
		return err
	}
	switch n.Leader() {
	case "":
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "no node leads")
	case n.ID():
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "the node leads and does not serve yet")
	}
	return nil
}

// Enrolled is cluster.Node.Enrolled; without a cluster listener it is closed.
func (n *Node) Enrolled() <-chan struct{} {
	if n.Cluster != nil {
		return n.Cluster.Enrolled()
	}
	alone := make(chan struct{})
	close(alone)
	return alone
}

// HandOver passes what the node leads on to another voter, if there is one that has
// caught up. The facade should be closed before: its clients would be cut off.
func (n *Node) HandOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverTime)
	defer cancel()
	n.settleLast(ctx)
	to := n.heirs()
	for _, g := range []*raftgroup.Group{n.Store.Raft(), n.Catalog.Raft()} {
		if leads, _ := g.Leader(); !leads || Voters(g) < 2 {
			continue
		}
		err := errNoHeir
		for len(to) > 0 && err != nil { // who does not take the first gets no other
			if err = g.TransferLeadershipTo(ctx, to[0]); err != nil {
				to = to[1:]
			}
		}
		if err != nil {
			err = g.TransferLeadership(ctx)
		}
		if err != nil {
			n.log.Warn().Err(err).Msg("no other node has taken the leadership over")
		}
	}
}

// OnYield sets what is called before the leadership is passed on to another node: it
// closes the facade, in good order until ctx ends. Before the first Serve.
func (n *Node) OnYield(fn func(ctx context.Context)) { n.yield = fn }

// yieldTime is how long clients may take to go when another node is to lead.
const yieldTime = 500 * time.Millisecond

// flushTime is how long the leadership waits for what clients have settled last. On a
// disk that is slow it comes again.
const flushTime = 200 * time.Millisecond

// settleLast has logged what the clients of a facade that is closed have settled: else
// it would come again at the node that leads next.
func (n *Node) settleLast(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, flushTime)
	defer cancel()
	n.Store.Flush(ctx)
}

// handOverTo passes both leaderships on to one node.
func (n *Node) handOverTo(ctx context.Context, to string) error {
	if err := n.Store.Raft().Answers(ctx, to); err != nil {
		return err // clients are not sent away for nothing
	}
	if n.yield != nil {
		yield, cancel := context.WithTimeout(ctx, yieldTime)
		n.yield(yield)
		cancel()
	}
	n.settleLast(ctx)
	err := n.Store.Raft().TransferLeadershipTo(ctx, to)
	// A node with a slow disk learns late that it has gone well, and nobody serves until the
	// catalog follows. If it has not gone well the catalog comes back.
	if err != nil && (!errors.Is(err, raftgroup.ErrUnknown) || !n.slowOnDisk()) {
		return err
	}
	if leads, _ := n.Catalog.Raft().Leader(); leads {
		return cmp.Or(err, n.Catalog.Raft().TransferLeadershipTo(ctx, to))
	}
	return err
}

var errNoHeir = errors.New("no other node is known to be up")

// heirs are the other nodes that can lead, as far as this one knows, those last that would
// have to catch up first, or whose disk is worse.
func (n *Node) heirs() []string {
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

// DialTunnel opens a connection to the node that leads; meta tells it what for.
func (n *Node) DialTunnel(ctx context.Context, meta []byte) (net.Conn, error) {
	leader := n.Leader()
	if err := n.Served(); err != nil {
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

// Members are the nodes of the cluster, by id; nil if there is none.
func (n *Node) Members() []cluster.Member {
	if n.Cluster == nil {
		return nil
	}
	return n.Cluster.Members()
}

// NodeName is the name of the member with a Raft name, or that.
func (n *Node) NodeName(raftID string) string {
	for _, m := range n.Members() {
		if m.Raft == raftID {
			return m.Node
		}
	}
	return raftID
}

// Nodes are the nodes of the cluster and what they do, as this one sees it; nil if there
// is none. With ask they are asked, which may take a second; else it is as they have told of late.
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
			"start with --cluster HOST:PORT, or run `trivium recover --alone` if the other nodes are permanently lost", datadir.ErrCluster, n.cfg.DataDir)
	}
	return nil
}

// meet opens the cluster listener, and has the node let in by the others, or tells
// them that it is back.
func (n *Node) meet(ctx context.Context, fsys vfs.FS, dir string) error {
	c := &n.cfg.Cluster
	l, err := net.Listen("tcp", c.Listen)
	if err != nil {
		return fmt.Errorf("%w: %w", datadir.ErrCluster, err)
	}
	f, seeds := &n.Identity, c.Join
	if n.again != nil {
		seeds = append(slices.Clone(seeds), cluster.Addresses(fsys, dir, n.again.Former.Cluster)...)
	}
	n.Cluster, err = cluster.Open(cluster.Config{
		Identity: cluster.Identity{Node: f.Node, Raft: f.RaftID(), Cluster: f.Cluster, Incarnation: f.Incarnation},
		Listener: l, Advertise: c.Advertise, Seeds: seeds, Former: n.again.Previous(), TLS: c.TLS, FS: fsys, Dir: dir, Fronts: c.Fronts,
		Secret: f.Secret, Version: n.cfg.Version, Low: n.lowOnDisk, Slow: n.slowOnDisk, Clock: kernel.Millis, OnClock: n.follow, OnRefused: n.expelled, Logger: n.log,
	})
	if err != nil {
		return fmt.Errorf("%w: %w", datadir.ErrCluster, err)
	}
	if f.Cluster != "" {
		return n.Cluster.Announce(ctx)
	}
	w, err := n.Cluster.Join(ctx)
	switch {
	case errors.Is(err, cluster.ErrFounds):
		f.Bootstrap()
		n.Cluster.Found(f.Cluster, f.Secret)
	case err != nil:
		return err
	default:
		f.Cluster, f.Secret = w.Cluster, w.Secret
	}
	if r := n.again; r != nil {
		n.log.Warn().Str("dir", r.Aside).Msg("the node is in the cluster again: what was damaged is set aside in the data directory, and may be removed when nobody wants to look at it")
		return r.Complete(fsys, dir, *f)
	}
	return datadir.WriteIdentity(fsys, dir, *f)
}

// Refused returns why the other nodes do not want this one any more, nil if they do.
// Starting it again does not help.
func (n *Node) Refused() error {
	if n.Cluster == nil {
		return nil
	}
	return n.Cluster.Refused()
}

// expelled ends a node that the others do not want any more: what it holds is theirs
// no longer.
func (n *Node) expelled(r *cluster.Refusal) { n.Fail(r) }

// follow keeps the clock of a node that does not serve with that of the one that does.
func (n *Node) follow(raftID string, ms int64) {
	if raftID == n.Leader() && raftID != n.ID() && !n.cfg.Serving() {
		kernel.Follow(ms)
	}
}

// attach tells the cluster what this node has replicas of.
func (n *Node) attach() {
	n.aligner.Go(n.catchUp)
	if n.Cluster == nil {
		return
	}
	n.Cluster.Attach(cluster.Replicas{Catalog: n.Catalog, Groups: []cluster.Group{
		{ID: metasvc.CatalogGroup, Raft: n.Catalog.Raft(), Barrier: n.catalogBarrier},
		{ID: datadir.DataGroup, Raft: n.Store.Raft(), Whole: n.eligible, Segment: func(id uint64) (cluster.Segment, int64, error) {
			return n.Store.OpenSegment(id)
		}, Barrier: n.Store.Seal, HandOver: n.handOverTo},
	}})
	n.aligner.Go(n.colocateLeaders)
}

// eligible reports whether the leadership may be passed on to this node.
func (n *Node) eligible() bool { return n.Store.Whole() && n.Store.Raft().MayVote() }

// transport returns what makes the transport of a Raft group, nil without a
// cluster listener.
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

// barrier returns an index of a group's log at or before which everything is that was
// confirmed before the call, wherever the group is led.
func (n *Node) barrier(ctx context.Context, group uint32) (uint64, error) {
	switch {
	case n.Cluster != nil:
		return n.Cluster.Barrier(ctx, group)
	case group == datadir.DataGroup:
		return n.Store.Seal(ctx)
	default:
		return n.catalogBarrier(ctx)
	}
}

func (n *Node) catalogBarrier(ctx context.Context) (uint64, error) {
	g := n.Catalog.Raft()
	if err := g.VerifyLeader(ctx); err != nil {
		return 0, kernel.Errorf(kernel.CodeUnavailable, "", "", "the catalog has no leader here: %v", err)
	}
	return g.HandedIndex(), nil
}
