package store

import (
	"slices"
	"testing"
	"time"
)

// distant runs a stepped group on a simulated clock. Each entry commits a round trip after its proposal,
// plus the time that it waits for a follower that syncs one entry at a time.
type distant struct {
	*stepped
	roundTrip, sync time.Duration
	pauseEnd        time.Time   // zero if no timer runs
	commits         []time.Time // of the entries from first on
	first, applied  int
	followerFree    time.Time
}

const distantStep = 100 * time.Microsecond

// advance moves the clock by distantStep.
func (d *distant) advance() {
	for d.first+len(d.commits) < len(d.log.entries) {
		if d.followerFree.Before(d.now) {
			d.followerFree = d.now
		}
		d.followerFree = d.followerFree.Add(d.sync)
		d.commits = append(d.commits, d.followerFree.Add(d.roundTrip))
	}

	d.now = d.now.Add(distantStep)
	for ; d.applied < len(d.commits) && !d.commits[d.applied].After(d.now); d.applied++ {
		d.commit(d.first+d.applied, 1)
	}
	if !d.pauseEnd.IsZero() && !d.pauseEnd.After(d.now) {
		d.pauseEnd = time.Time{}
		d.prop.overlapTimeout()
	}
}

// One publisher waits for each confirm, while another publishes without a pause.
func TestSmallEntriesOverlapOnlyWithDistantReplicas(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name            string
		roundTrip, sync time.Duration
		confirm         time.Duration // limit of the median
		inFlight        int           // limit
	}{
		{"near", ms, ms, 5 * ms, 1},
		{"near, slow disk", ms, 30 * ms, 63 * ms, 1},
		{"distant", 30 * ms, ms, 34 * ms, overlapMax},
		{"very distant", 200 * ms, ms, 215 * ms, overlapMax},
		{"distant, slow follower", 30 * ms, 10 * ms, 80 * ms, overlapMax}, // as without overlap
	} {
		t.Run(c.name, func(t *testing.T) {
			d := &distant{stepped: newStepped(t), roundTrip: c.roundTrip, sync: c.sync}
			set := d.Targets(d.topic(t, 1)...)
			d.first = len(d.log.entries)
			d.prop.overlap.roundTrip = func() time.Duration { return c.roundTrip }
			d.prop.overlap.startTimer = func(pause time.Duration) { d.pauseEnd = d.now.Add(pause) }

			var times []time.Duration
			var appended int64
			a := newAnswers()
			for n := range uint64(15) {
				offset, began := appended, d.now
				must(t, d.Append(set, numbered(n), a, n))
				for appended++; len(a.results) <= int(n); appended++ {
					must(t, d.Append(set, numbered(n), nil, 0))
					d.advance()
					if d.prop.running > c.inFlight {
						t.Fatalf("%d entries are in flight, want at most %d", d.prop.running, c.inFlight)
					}
				}

				if res := a.results[n]; res.Err != nil || res.Offset != offset {
					t.Fatalf("publish %d has the result %+v, want the offset %d", n, res, offset)
				}
				times = append(times, d.now.Sub(began))
			}

			slices.Sort(times)
			if got := times[len(times)/2]; got > c.confirm {
				t.Errorf("the median confirm took %v, want at most %v; all: %v", got, c.confirm, times)
			}
		})
	}
}

func TestOverlappingEntriesAreLimitedWhileCommitsStall(t *testing.T) {
	s := newStepped(t)
	set := s.Targets(s.topic(t, 1)...)
	first := len(s.log.entries)
	for n := range uint64(3 * overlapMax) {
		must(t, s.Append(set, numbered(n), nil, 0))
		s.prop.overlapTimeout()
	}

	if got := len(s.log.entries) - first; got != overlapMax {
		t.Fatalf("%d entries were proposed, want %d", got, overlapMax)
	}

	for i := first; i < len(s.log.entries); i++ {
		s.commit(i, 1)
	}
	if got := s.partition(1).Log.End(); got != 3*overlapMax {
		t.Errorf("the partition has %d records, want %d", got, 3*overlapMax)
	}
}
