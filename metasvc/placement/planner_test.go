package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// newTestPlanner returns the planner of a new single-node cluster.
func newTestPlanner(count, factor int) *Planner {
	first := &Group{DataGroup: catalog.DataGroup{ID: 1, Ready: true}, Voters: []string{"1"}}
	return &Planner{Nodes: []Node{{ID: "1"}}, Groups: []*Group{first}, Count: count, Factor: factor}
}

// grow adds nodes until there are n.
func (p *Planner) grow(n int) {
	for len(p.Nodes) < n {
		p.Nodes = append(p.Nodes, Node{ID: fmt.Sprint(len(p.Nodes) + 1)})
	}
}

// converge plans and lets the Raft groups follow until nothing changes. It checks that a
// round replaces at most one healthy replica of a group.
func (p *Planner) converge(t *testing.T) {
	t.Helper()
	for range 100 {
		changed := p.Plan()
		for _, g := range p.Groups {
			left := slices.DeleteFunc(slices.Clone(g.Voters), func(id string) bool {
				return slices.Contains(g.Replicas, id) || p.member(id).State >= Lost
			})
			if len(left) > 1 && g.Ready {
				t.Fatalf("group %d moves from %v to %v, want one replica at a time", g.ID, g.Voters, g.Replicas)
			}
			g.Voters = slices.Clone(g.Replicas)
		}
		if len(changed) == 0 {
			return
		}
	}
	t.Fatal("the planner does not converge")
}

// checkBalanced checks that the counts of replicas and of preferred leaders differ by at most
// one between the nodes that are up.
func (p *Planner) checkBalanced(t *testing.T) {
	t.Helper()
	p.takeCensus()
	var replicas, leaders []int
	for _, n := range p.Nodes {
		if m := p.member(n.ID); n.State == Up {
			replicas, leaders = append(replicas, m.replicas), append(leaders, m.leaders+m.pinned)
		}
	}

	if slices.Max(replicas)-slices.Min(replicas) > 1 || slices.Max(leaders)-slices.Min(leaders) > 1 {
		t.Errorf("nodes have %v replicas and %v leaders, want a difference of at most one", replicas, leaders)
	}

	for _, g := range p.Groups {
		if want := min(p.Factor, len(replicas)); !g.Deleted() && (len(g.Replicas) != want || !g.Ready) {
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
						if count == 0 && len(p.Groups) != n || count > 0 && len(p.Groups) != count {
							t.Fatalf("%d nodes have %d groups", n, len(p.Groups))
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
			p.Nodes[i].State = Leaving
			p.converge(t)
			p.checkBalanced(t)
			if n := p.member(p.Nodes[i].ID).replicas; n != 0 || len(p.Groups) != 8 {
				t.Fatalf("seed %d: the leaving node has %d replicas of %d groups, want 0 of 8", seed, n, len(p.Groups))
			}
		}
	}
}

func TestPlanReplacesOnlyLostNodes(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(3)
	p.converge(t)
	p.Nodes[2].State = Lost
	if changed := p.Plan(); changed != nil {
		t.Errorf("changes without a spare node = %+v, want none", changed)
	}

	p.Nodes[2].State = Up
	p.grow(4)
	p.converge(t)
	p.Nodes[2].State = Down
	if changed := p.Plan(); changed != nil {
		t.Errorf("changes for a node that is briefly down = %+v, want none", changed)
	}

	p.Nodes[2].State = Lost
	p.converge(t)
	if n := p.member("3").replicas; n != 0 {
		t.Errorf("the lost node has %d replicas, want 0", n)
	}
	p.checkBalanced(t)

	p.Nodes[2].State = Up
	p.converge(t)
	p.checkBalanced(t)
}

func TestPlanAvoidsLowDisks(t *testing.T) {
	p := newTestPlanner(3, 3)
	p.grow(3)
	p.converge(t)
	p.grow(4)
	p.Nodes[3].Low, p.Nodes[0].State = true, Lost
	if changed := p.Plan(); changed != nil {
		t.Errorf("changes with a full spare node = %+v, want none", changed)
	}
}

func TestPlanWaitsForVotersOfNewGroup(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(2)
	p.converge(t)
	p.grow(3)
	p.Plan()
	g := p.Groups[2]

	if g.Bootstrap != "3" || g.Replicas[0] != "3" {
		t.Errorf("new group = %+v, want the new node to bootstrap and lead it", g.DataGroup)
	}

	for _, voters := range [][]string{nil, {"3"}, {"3", "1"}, {"3", "1", "2"}} {
		g.Voters = voters
		p.Plan()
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
	p.Plan()
	p.Nodes[3].State = Lost
	p.converge(t)
	p.Nodes[3].State = Up
	p.converge(t)

	if !p.Groups[3].Deleted() || len(p.Groups) != 5 {
		t.Errorf("group 4 = %+v of %d groups, want it abandoned and replaced by group 5", p.Groups[3].DataGroup, len(p.Groups))
	}
	p.checkBalanced(t)
}

func TestPlanKeepsPinnedLeaders(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(3)
	p.converge(t)
	g := p.Groups[0]
	g.Replicas, g.Pinned = []string{"2", "1", "3"}, true
	if changed := p.Plan(); changed != nil {
		t.Errorf("changes after pinning one group = %+v, want none", changed)
	}

	p.grow(9)
	p.converge(t)
	if g.Replicas[0] != "2" || !g.Pinned {
		t.Errorf("after growth the pinned group is %+v, want node 2 first", g.DataGroup)
	}

	p.Nodes[1].State = Leaving
	p.converge(t)
	if g.Pinned {
		t.Error("the pin outlived its node")
	}
}

func TestPlanChangesReplicationFactor(t *testing.T) {
	p := newTestPlanner(0, 3)
	p.grow(6)
	for _, p.Factor = range []int{3, 5, 3} {
		p.converge(t)
		p.checkBalanced(t)
	}
}
