package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// newTestPlanner returns the planner of a new single-node cluster.
func newTestPlanner(count, factor int) *planner {
	first := &planGroup{DataGroup: catalog.DataGroup{ID: 1, Ready: true}, voters: []string{"1"}}
	return &planner{nodes: []planNode{{raft: "1"}}, groups: []*planGroup{first}, count: count, factor: factor}
}

// grow adds nodes until there are n.
func (p *planner) grow(n int) {
	for len(p.nodes) < n {
		p.nodes = append(p.nodes, planNode{raft: fmt.Sprint(len(p.nodes) + 1)})
	}
}

// converge plans and lets the Raft groups follow until nothing changes. It checks that a
// round replaces at most one healthy replica of a group.
func (p *planner) converge(t *testing.T) {
	t.Helper()
	for range 100 {
		changed := p.plan()
		for _, g := range p.groups {
			left := slices.DeleteFunc(slices.Clone(g.voters), func(id string) bool { return slices.Contains(g.Replicas, id) || p.state(id) >= nodeLost })
			if len(left) > 1 && g.Ready {
				t.Fatalf("group %d moves from %v to %v, want one replica at a time", g.ID, g.voters, g.Replicas)
			}
			g.voters = slices.Clone(g.Replicas)
		}
		if len(changed) == 0 {
			return
		}
	}
	t.Fatal("the planner does not converge")
}

// checkBalanced checks that the counts of replicas and of preferred leaders differ by at most
// one between the nodes that are up.
func (p *planner) checkBalanced(t *testing.T) {
	t.Helper()
	var replicas, leaders []int
	for _, n := range p.nodes {
		if n.state == nodeUp {
			replicas, leaders = append(replicas, p.replicas(n.raft)), append(leaders, p.leaders(n.raft, true))
		}
	}
	if slices.Max(replicas)-slices.Min(replicas) > 1 || slices.Max(leaders)-slices.Min(leaders) > 1 {
		t.Errorf("nodes have %v replicas and %v leaders, want a difference of at most one", replicas, leaders)
	}
	for _, g := range p.groups {
		if want := min(p.factor, len(replicas)); !abandoned(&g.DataGroup) && (len(g.Replicas) != want || !g.Ready) {
			t.Errorf("group %+v, want it ready with %d replicas", g.DataGroup, want)
		}
	}
}

func TestPlanBalancesGrowingCluster(t *testing.T) {
	for _, factor := range []int{3, 5} {
		for _, count := range []int{0, 1, 4, 16} {
			for _, step := range []int{1, 3} {
				t.Run(fmt.Sprintf("factor %d, %d groups, %d nodes at once", factor, count, step), func(t *testing.T) {
					p := newTestPlanner(count, factor)
					for n := step; n <= 21; n += step {
						p.grow(n)
						p.converge(t)
						p.checkBalanced(t)
						if want := min(n, MaxDataGroups); count == 0 && len(p.groups) != want || count > 0 && len(p.groups) != count {
							t.Fatalf("%d nodes have %d groups", n, len(p.groups))
						}
					}
				})
			}
		}
	}
}

func TestPlanBalancesShrinkingCluster(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 0))
		p := newTestPlanner(0, 3)
		p.grow(8)
		p.converge(t)
		for _, i := range rng.Perm(8)[:7] {
			p.nodes[i].state = nodeLeaving
			p.converge(t)
			p.checkBalanced(t)
			if n := p.replicas(p.nodes[i].raft); n != 0 || len(p.groups) != 8 {
				t.Fatalf("seed %d: the leaving node has %d replicas of %d groups, want 0 of 8", seed, n, len(p.groups))
			}
		}
	}
}

func TestPlanReplacesOnlyLostNodes(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(3)
	p.converge(t)
	p.nodes[2].state = nodeLost
	if changed := p.plan(); changed != nil {
		t.Errorf("changes without a spare node = %+v, want none", changed)
	}
	p.nodes[2].state = nodeUp
	p.grow(4)
	p.converge(t)
	p.nodes[2].state = nodeDown
	if changed := p.plan(); changed != nil {
		t.Errorf("changes for a node that is briefly down = %+v, want none", changed)
	}
	p.nodes[2].state = nodeLost
	p.converge(t)
	if n := p.replicas("3"); n != 0 {
		t.Errorf("the lost node has %d replicas, want 0", n)
	}
	p.checkBalanced(t)
	p.nodes[2].state = nodeUp
	p.converge(t)
	p.checkBalanced(t)
}

func TestPlanAvoidsLowDisks(t *testing.T) {
	p := newTestPlanner(3, 3)
	p.grow(3)
	p.converge(t)
	p.grow(4)
	p.nodes[3].low, p.nodes[0].state = true, nodeLost
	if changed := p.plan(); changed != nil {
		t.Errorf("changes with a full spare node = %+v, want none", changed)
	}
}

func TestPlanWaitsForVotersOfNewGroup(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(2)
	p.converge(t)
	p.grow(3)
	p.plan()
	g := p.groups[2]
	if g.Bootstrap != "3" || g.Replicas[0] != "3" {
		t.Errorf("new group = %+v, want the new node to bootstrap and lead it", g.DataGroup)
	}
	for _, voters := range [][]string{nil, {"3"}, {"3", "1"}, {"3", "1", "2"}} {
		g.voters = voters
		p.plan()
		if g.Ready != (len(voters) == 3) {
			t.Errorf("with voters %v: ready = %v", voters, g.Ready)
		}
	}
}

func TestPlanAbandonsGroupOfLostBootstrapNode(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(3)
	p.converge(t)
	p.grow(4)
	p.plan()
	p.nodes[3].state = nodeLost
	p.converge(t)
	p.nodes[3].state = nodeUp
	p.converge(t)
	if !abandoned(&p.groups[3].DataGroup) || len(p.groups) != 5 {
		t.Errorf("group 4 = %+v of %d groups, want it abandoned and replaced by group 5", p.groups[3].DataGroup, len(p.groups))
	}
	p.checkBalanced(t)
}

func TestPlanKeepsPinnedLeaders(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(3)
	p.converge(t)
	g := p.groups[0]
	g.Replicas, g.Pinned = []string{"2", "1", "3"}, true
	if changed := p.plan(); changed != nil {
		t.Errorf("changes after pinning one group = %+v, want none", changed)
	}
	p.grow(9)
	p.converge(t)
	if g.Replicas[0] != "2" || !g.Pinned {
		t.Errorf("after growth the pinned group is %+v, want node 2 first", g.DataGroup)
	}
	p.nodes[1].state = nodeLeaving
	p.converge(t)
	if g.Pinned {
		t.Error("the pin outlived its node")
	}
}

func TestPlanChangesReplicationFactor(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(6)
	for _, p.factor = range []int{3, 5, 3} {
		p.converge(t)
		p.checkBalanced(t)
	}
}
