package sharegroup

import (
	"math/rand/v2"
	"slices"
	"testing"
)

// pumpShares pumps until nothing is left to assign. It adds the records and the runs of each consumer to the two maps.
func pumpShares(g *Group, budget int, records, runs map[ConsumerID]int) {
	for more := true; more; {
		var outs []Assignment
		outs, more = g.Pump(0, budget)
		for _, o := range outs {
			runs[o.Consumer] += len(o.Runs)
			for _, r := range o.Runs {
				records[o.Consumer] += r.Len()
			}
		}
	}
}

func TestRunsKeepTheSharesEqual(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		consumers, end, budget := 2+random.IntN(9), random.IntN(3000), 1+random.IntN(500)
		g, _ := newGroup(t, Policy{}, int64(end))
		var ids []ConsumerID
		for range consumers {
			ids = append(ids, join(t, g, Options{Runs: true}, end))
		}

		records, runs := map[ConsumerID]int{}, map[ConsumerID]int{}
		pumpShares(g, budget, records, runs)

		for _, id := range ids {
			if extra := records[id] - end/consumers; extra != 0 && extra != 1 {
				t.Fatalf("%d records, a budget of %d: got the shares %v, want equal ones", end, budget, records)
			}
			if isLong := budget >= quantum && records[id] > 200; isLong && runs[id] > records[id]/4 {
				t.Fatalf("got %d records in %d runs, want adjacent ones", records[id], runs[id])
			}
		}
	}
}

func TestRunsKeepTheSharesEqualWhileRecordsWaitForTheMark(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	for range 300 {
		consumers, end, readAhead := 2+random.IntN(9), random.IntN(3000), 1+random.IntN(200)
		g, w := newGroup(t, Policy{ReadAhead: readAhead}, int64(end))
		var ids []ConsumerID
		for range consumers {
			ids = append(ids, join(t, g, Options{Runs: true}, end))
		}

		records := map[ConsumerID]int{}
		for steps := 0; w.InFlight() < end && steps <= 2*end; steps++ {
			pumpShares(g, 256, records, map[ConsumerID]int{})
			commitMarks(w)
		}

		for _, id := range ids {
			if extra := records[id] - end/consumers; extra != 0 && extra != 1 {
				t.Fatalf("%d records, a read-ahead of %d: got the shares %v, want equal ones", end, readAhead, records)
			}
		}
	}
}

func TestRunLeavesCreditForLaterTurns(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 1000)
	join(t, g, Options{Runs: true}, 8)
	join(t, g, Options{Runs: true}, 8)

	wantPump(t, g, 4, true, "0 1 ", "2 3 ")
}

func TestFewRecordsAlternateDespiteRuns(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 6)
	join(t, g, Options{Runs: true}, 10)
	join(t, g, Options{Runs: true}, 10)

	wantPump(t, g, 100, false, "0 2 4 ", "1 3 5 ")
}

func TestConsumerWithoutRunsKeepsItsShare(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 3000)
	ids := []ConsumerID{join(t, g, Options{Runs: true}, 500), join(t, g, Options{Runs: true}, 500), join(t, g, Options{}, 500)}
	outs, _ := g.Pump(0, 300)
	for _, o := range outs {
		if len(o.Runs) != 100 {
			t.Errorf("consumer %d: got %d runs of 300 records, want 100", o.Consumer, len(o.Runs))
		}
	}

	if _, err := g.Leave(ids[2], false); err != nil {
		t.Fatal(err)
	}
	records, runs := map[ConsumerID]int{}, map[ConsumerID]int{}
	pumpShares(g, 1000, records, runs)

	if runs[ids[0]] > 200 || records[ids[0]] != 400 {
		t.Errorf("after it has left: got %d records in %d runs, want 400 that are mostly adjacent", records[ids[0]], runs[ids[0]])
	}
}

func TestRunEndsWithTheCredit(t *testing.T) {
	g, _ := newGroup(t, Policy{}, 1000)
	ids := []ConsumerID{join(t, g, Options{Runs: true}, 1), join(t, g, Options{Runs: true}, 70), join(t, g, Options{Runs: true}, 5)}

	records := map[ConsumerID]int{}
	pumpShares(g, 1000, records, map[ConsumerID]int{})

	if got := []int{records[ids[0]], records[ids[1]], records[ids[2]]}; !slices.Equal(got, []int{1, 70, 5}) {
		t.Errorf("got the shares %v, want the credits 1, 70 and 5", got)
	}
}
