package sharegroup

import "slices"

// Adjacent records are read, acknowledged and logged as one range, which costs much less than one range for each. While
// many records wait, consumers with Options.Runs therefore take their turns in rounds: in a round, each consumer gets the
// same number of adjacent records, as far as its credit allows. Their shares are thus the same as with one record per
// turn. A consumer without the option would get a smaller share, so a group that has one makes no rounds.

// minRun is the least number of waiting records for each consumer at which a round begins.
const minRun = 8

// runsPerCredit is the number of runs that a consumer's credit must last for. A consumer that spent all of it on one run
// would miss its turns until it has more.
const runsPerCredit = 4

// round is the state of a round of runs. The zero value means that there is none.
type round struct {
	run   int // records for each consumer
	turns int // that have not begun
	left  int // records of the current turn
}

// turn returns how many records of w the next consumer, c, may get before another has its turn.
func (g *Group) turn(w *Window, c *consumer) int {
	r := &g.round
	if r.left == 0 && r.turns == 0 {
		if g.takeRuns < g.consumers || g.consumers == 0 {
			return 1
		}
		share := w.inFlight.unread() / int64(g.consumers)
		if share < minRun {
			return 1
		}
		run := min(int(min(share, quantum)), max(c.credit/runsPerCredit, 1))
		*r = round{run: run, turns: g.consumers}
	}

	if r.left == 0 {
		r.turns--
		r.left = r.run
	}
	return r.left
}

// endRoundIfDrained lets later records be spread one by one again. Records that wait for the delivery mark keep the round
// going, because the consumers that have not had their turn would otherwise lose it.
func (g *Group) endRoundIfDrained() {
	hasUnread := func(w *Window) bool { return w != nil && w.inFlight != nil && w.inFlight.unread() > 0 }
	if g.round != (round{}) && len(g.ready) == 0 && !slices.ContainsFunc(g.windows, hasUnread) {
		g.round = round{}
	}
}

// took notes that the current consumer has got n records, and reports whether its turn is over. canGoOn says whether it
// could take more.
func (r *round) took(n int, canGoOn bool) (isOver bool) {
	r.left = max(r.left-n, 0)
	if !canGoOn {
		r.left = 0
	}
	return r.left == 0
}
