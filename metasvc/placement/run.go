package placement

import (
	"fmt"
	"hash/fnv"
	"slices"
)

// Data is copied for balance only during a run, which is one series of balancing steps. A run starts when the members
// change, and on request. It also balances by load if the load is uneven at that time, or when a topic has been spread.
// A run ends when the planner has no more changes. Traffic alone never starts a run, because it varies faster than data
// could be copied.

// Phase is the state of a Run.
type Phase uint8

// The phases of a run.
const (
	AtRest  Phase = iota // only short disks are relieved, and unused groups deleted
	ByCount              // the numbers of replicas are evened out too
	ByLoad               // groups are also split and moved for their load
)

// Run is the state of balancing. The catalog stores it, so that it survives elections and restarts.
type Run struct {
	Phase Phase `json:"phase"`
	// The other fields describe the cluster as the last run has left it.
	Members uint64 `json:"members"` // a hash of the nodes, their zones and the settings
	Crowded int    `json:"crowded"` // Imbalance.Partitions
}

// Advance returns the state that follows r. settled says that all nodes are up, and that the loads are known
// and no step is in progress.
func (p *Planner) Advance(r Run, settled bool) Run {
	if r == (Run{}) && len(p.Nodes) <= 1 {
		return r
	}

	lost := slices.ContainsFunc(p.Nodes, func(n Node) bool { return n.State == Lost }) // it may return without replicas
	if r.Phase == AtRest && (lost || r.Members != p.membersHash()) {
		r.Phase = ByCount
	}
	if r.Phase == ByCount && !lost && p.idle() { // load that arrives later is no reason to move anything
		return p.Finish()
	}
	if !settled || p.Paused {
		return r
	}

	uneven := p.Imbalance()
	r.Crowded = min(r.Crowded, uneven.Partitions)
	if uneven.Partitions > r.Crowded || (r.Phase == ByCount && (uneven.Any || uneven.Partitions > 0)) {
		r.Phase = ByLoad
	}
	return r
}

// Finish returns the state after a run.
func (p *Planner) Finish() Run {
	return Run{Members: p.membersHash(), Crowded: p.Imbalance().Partitions}
}

func (p *Planner) membersHash() uint64 {
	h := fnv.New64a()
	fmt.Fprintln(h, p.Count, p.Factor)
	for _, n := range p.Nodes {
		fmt.Fprintf(h, "%q %q\n", n.ID, n.Zone)
	}
	return h.Sum64()
}
