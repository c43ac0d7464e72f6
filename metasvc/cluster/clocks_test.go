package cluster

import (
	"fmt"
	"testing"
	"time"
)

// compareOffsets compares clocks that are ahead of now by the given offsets. The first is the node's own.
func compareOffsets(c *clocks, now time.Time, quorum int, offsets ...time.Duration) clockComparison {
	for i, offset := range offsets[1:] {
		c.record(fmt.Sprint(i), clockReading{time: now.Round(0).Add(offset), at: now, exact: true})
	}
	c.compare("self", clockReading{time: now.Round(0).Add(offsets[0]), at: now}, quorum)
	return c.last
}

func TestClusterTimeIsThatOfTheMajority(t *testing.T) {
	const hour = time.Hour
	for _, c := range []struct {
		name    string
		quorum  int
		offsets []time.Duration
		want    time.Duration
		inDoubt bool
	}{
		{"the node is ahead", 2, []time.Duration{hour, 0, 0}, 0, false},
		{"the node is behind", 2, []time.Duration{-hour, 0, 0}, 0, false},
		{"a peer is ahead", 2, []time.Duration{0, hour, 0}, 0, false},
		{"two of five are wrong", 3, []time.Duration{hour, hour, 0, 0, 0}, 0, false},
		{"two of three answer and agree", 2, []time.Duration{0, time.Second}, time.Second, false},
		{"two of three answer and disagree", 2, []time.Duration{-hour, 0}, 0, true},
		{"all disagree", 2, []time.Duration{0, hour, -hour}, hour, true},
		{"half agree", 2, []time.Duration{0, 0, hour, hour}, hour, true},
		{"the node is cut off", 2, []time.Duration{0}, 0, true},
		{"a single node", 1, []time.Duration{hour}, hour, false},
	} {
		now := time.Now()
		out := compareOffsets(new(clocks), now, c.quorum, c.offsets...)
		if got := out.Time.Sub(now); got != c.want || out.InDoubt != c.inDoubt {
			t.Errorf("%s: got an offset of %v, in doubt %v; want %v, %v", c.name, got, out.InDoubt, c.want, c.inDoubt)
		}
	}
}

func TestLastAgreedTimeContinuesInDoubt(t *testing.T) {
	var c clocks
	now := time.Now()
	compareOffsets(&c, now, 2, 0, 0, 0)

	now = now.Add(2 * readingTTL) // the second peer is silent
	out := compareOffsets(&c, now, 2, time.Hour, 0)
	if got := out.Time.Sub(now); got != 0 || !out.disagree {
		t.Errorf("after a step of one of two clocks: got an offset of %v, disagreement %v; want 0, true", got, out.disagree)
	}
}

func TestDelayedHeartbeatDoesNotReplaceExactReading(t *testing.T) {
	var c clocks
	now := time.Now()
	compareOffsets(&c, now, 2, 0, 0)

	c.record("0", clockReading{time: now.Round(0).Add(-10 * time.Second), at: now})
	if out := compareOffsets(&c, now, 2, 0); out.InDoubt {
		t.Error("the time is in doubt after a delayed heartbeat, want agreement")
	}
}
