package problem

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// A Raft group is exposed if it has fewer complete voters than it should, whatever the cause. Each node that
// could supply one of the missing replicas gets a problem. The causes only choose its advice, and how soon it is
// an error.

const (
	// placementTime is how long the cluster may take to give a replica to a node that has room for it.
	placementTime = 20 * time.Second
	// catchUpTime is how long a replica may catch up before the lack of redundancy is an error.
	catchUpTime = 10 * time.Minute
)

// catalogLacksQuorum reports whether the catalog has no quorum. The cluster can then neither remove a node nor force
// the quorum of a data group.
func catalogLacksQuorum(cluster *kernel.ClusterStatus) bool {
	return slices.ContainsFunc(cluster.Groups, func(g kernel.ClusterGroup) bool { return g.Group == 0 && !g.Quorum })
}

// missingQuorums finds the Raft groups without a quorum.
func missingQuorums(cluster *kernel.ClusterStatus) (list []Problem) {
	advice := "Start a majority of its nodes. If they are lost for good, see `trivium cluster force-quorum --help`."
	if catalogLacksQuorum(cluster) {
		advice = "Start a majority of its nodes. If a majority of the catalog's nodes is lost for good, " +
			"see --force-new-cluster in `trivium recover --help`."
	}

	for _, g := range cluster.Groups {
		if !g.Serves() || g.Quorum {
			continue
		}

		name := kernel.Location{Group: g.Group}.String()
		list = append(list, Problem{
			Kind:     NoQuorum,
			Severity: Error,
			Name:     name,
			Title:    "A Raft group has no quorum",
			Object:   groupObject(g.Group),
			Message: fmt.Sprintf("There is no quorum in %s, whose voters are the nodes %s. Its clients wait.",
				name, strings.Join(g.Voters, ", ")),
			Advice: advice,
			Public: Text{"A part of the cluster has no quorum. Its clients wait.", askOperator},
		})
	}
	return list
}

// shortfall lists the exposed groups of which a node has no complete replica.
type shortfall struct {
	groups   []string
	unplaced bool // it is not even catching up with one of them
	leads    bool // it leads one of them, so it has no leader to catch up with
}

// missingReplicas finds the nodes that lack a complete replica of an exposed group.
func missingReplicas(cluster *kernel.ClusterStatus, figures []*statuspb.NodeFigures) (list []Problem) {
	shortfalls := map[string]*shortfall{}
	for i := range cluster.Groups {
		g := &cluster.Groups[i]
		catchingUp, unplaced := lackingNodes(cluster, g)
		for _, node := range slices.Concat(catchingUp, unplaced) {
			if shortfalls[node] == nil {
				shortfalls[node] = &shortfall{}
			}
			s := shortfalls[node]
			s.groups = append(s.groups, kernel.Location{Group: g.Group}.String())
			s.unplaced = s.unplaced || slices.Contains(unplaced, node)
			s.leads = s.leads || g.Leader == node
		}
	}

	for i := range cluster.Nodes {
		if n := &cluster.Nodes[i]; shortfalls[n.Name] != nil {
			list = append(list, describeShortfall(n, shortfalls[n.Name], figuresOf(figures, n.Name)))
		}
	}
	return list
}

// lackingNodes returns nothing unless a group is exposed. catchingUp are the nodes that should have a complete
// replica of it and do not. If they are too few, unplaced are all other nodes that could take one.
func lackingNodes(cluster *kernel.ClusterStatus, g *kernel.ClusterGroup) (catchingUp, unplaced []string) {
	var staying []string
	for _, n := range cluster.Nodes {
		if n.Removal == nil {
			staying = append(staying, n.Name)
		}
	}

	want := min(cluster.ReplicationFactor, len(staying))
	if g.Group == 0 { // the catalog chooses its own number of voters
		want = len(g.Voters)
	}
	complete := len(g.Voters) - len(g.Lagging)
	if !g.Serves() || complete >= want {
		return nil, nil
	}

	catchingUp = slices.Clone(g.Lagging)
	for _, node := range g.Replicas {
		if !slices.Contains(g.Voters, node) {
			catchingUp = append(catchingUp, node)
		}
	}
	if complete+len(catchingUp) >= want {
		return catchingUp, nil
	}
	return catchingUp, slices.DeleteFunc(staying, func(node string) bool {
		return slices.Contains(g.Voters, node) || slices.Contains(catchingUp, node)
	})
}

// describeShortfall returns the problem of a node. figures is nil if it did not answer.
func describeShortfall(n *kernel.ClusterNode, s *shortfall, figures *statuspb.NodeFigures) Problem {
	p := Problem{
		Kind:     MissingReplica,
		Severity: Error,
		Node:     n.Name,
		Title:    "Replicas are missing",
		Object:   Object{NodeObject, n.Name},
		Message:  fmt.Sprintf("There is no complete replica on node %s of %s.", n.Name, strings.Join(s.groups, ", ")),
	}
	aside := figures.GetSetAside()

	switch {
	case n.State == kernel.NodeUnreachable || n.State == kernel.NodeRefused:
		p.Advice = "Bring the node back, or replace it."
	case len(aside) > 0 && (s.unplaced || n.Low):
		p.Message += fmt.Sprintf(" Corrupt data in %s takes room on its disk.", bytes.Join(aside, []byte(", ")))
		p.Advice = "Check the disk, and delete that directory or move it elsewhere. " +
			"The node then gets its replicas back, if it has room for them."
		p.Severity, p.errorAfter = Warning, placementTime
	case n.Low:
		p.Advice = "Free or add disk space on the node."
	case s.unplaced:
		p.Advice = "The node may have no room for them: free or add disk space."
		p.Severity, p.errorAfter = Warning, placementTime
	case n.Slow:
		p.Advice = "The node's disk is slow. Check it, or replace the node."
		p.Severity, p.errorAfter = Warning, placementTime
	case s.leads:
		p.Advice = "If this lasts, the node lacks segments that no other node can supply; `trivium accept-loss` lists their messages."
		p.Severity, p.errorAfter = Warning, catchUpTime
	default:
		p.Advice = "The node is catching up; `trivium cluster status` shows its progress."
		p.Severity, p.errorAfter = Warning, catchUpTime
	}

	p.Advice += " Stop no other node meanwhile."
	return p
}

// figuresOf returns the figures of a node, or nil if it did not answer.
func figuresOf(figures []*statuspb.NodeFigures, node string) *statuspb.NodeFigures {
	if i := slices.IndexFunc(figures, func(f *statuspb.NodeFigures) bool { return f.Name == node }); i >= 0 {
		return figures[i]
	}
	return nil
}
