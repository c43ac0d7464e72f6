package sharegroup

import "testing"

// inherit returns the group of a new leader whose predecessor may have delivered some records.
func inherit(p Policy, delivered, end int64) (*Group, *Window) {
	g, w := NewGroup(p), New(0)
	w.Apply(&Settlement{Term: 1, DeliveryMark: delivered})
	g.Lead(0, w, 2, end)
	return g, w
}

func TestReclaimContinuesTheDelivery(t *testing.T) {
	g, w := inherit(Policy{CountFailed: true}, 2, 3)
	id := join(t, g, Options{}, 0)
	for _, claim := range []struct {
		offset          int64
		want, unclaimed bool
	}{{1, true, true}, {1, false, true}, {2, false, true}, {0, true, false}} {
		if got := g.Reclaim(id, 0, claim.offset); got != claim.want || g.Unclaimed() != claim.unclaimed {
			t.Fatalf("Reclaim(%d) = %v, Unclaimed = %v; want %v, %v",
				claim.offset, got, g.Unclaimed(), claim.want, claim.unclaimed)
		}
	}

	mustSettle(t, w, id, 1, 1, Fail)
	runs, err := g.Acquire(id, 1, 0)
	if err != nil || len(runs) != 1 || runs[0].Acquired != 2 || runs[0].Failed != 1 {
		t.Errorf("delivery after one requeue = %+v, %v; want 2 deliveries and 1 failure", runs, err)
	}
}

func TestStandbyOrderSurvivesFailover(t *testing.T) {
	g, _ := inherit(Policy{SingleActive: true, DeferElection: true}, 0, 0)
	join(t, g, Options{}, 0)
	join(t, g, Options{Since: 20}, 0)
	first := join(t, g, Options{Since: 10}, 0)
	g.SetPolicy(Policy{SingleActive: true})
	wantActive(t, g, first)
}
