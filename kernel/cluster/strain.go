package cluster

import "github.com/trivium-mq/trivium/metasvc/catalog"

// strain is how unfit the disk of a node is for one that serves.
type strain int

const (
	fit  strain = iota
	slow        // writes to its log take longer than others are to wait for
	low         // publishes are refused
)

// String says it to an operator.
func (s strain) String() string { return [...]string{"fit", "slow", "low"}[s] }

func (n *Node) low() bool  { return n.cfg.Low != nil && n.cfg.Low() }
func (n *Node) slow() bool { return n.cfg.Slow != nil && n.cfg.Slow() }

// strain is that of this node's disk.
func (n *Node) strain() strain { return strained(n.low(), n.slow()) }

// strain is that of the node's disk, as it has told.
func (i *Info) strain() strain { return strained(i.Low, i.Slow) }

func strained(isLow, isSlow bool) strain {
	switch {
	case isLow:
		return low
	case isSlow:
		return slow
	}
	return fit
}

// reliever returns a voter whose disk is better, "" if there is none: the others can go on without
// this node, but with it as their leader all publishes are refused, or wait.
func (n *Node) reliever(g *Group, m *mark) string {
	own := n.strain()
	if own == fit || !n.drains(g) {
		return ""
	}
	for _, heir := range n.heirs(g, m) {
		if i := n.fresh(heir); i != nil && i.strain() < own {
			return heir
		}
	}
	return ""
}

// HandsBack reports whether the member of that Raft name is known not to keep the leadership of
// the data if it gets it from this node: it is drained or leaves, or its disk is worse. After Attach.
func (n *Node) HandsBack(raftID string) bool {
	i := n.fresh(raftID)
	back := i != nil && i.strain() > n.strain()
	n.replicas.Load().Catalog.State().Nodes(func(c *catalog.Node) {
		back = back || c.Raft == raftID && (c.Draining || c.Leaving)
	})
	return back
}
