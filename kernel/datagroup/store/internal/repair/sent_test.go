package repair

import (
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// sender drives SentCheckpoints with a clock of its own.
type sender struct {
	SentCheckpoints
	t       *testing.T
	now     int64
	pinned  []uint64 // checkpoint indexes, once for each pin
	reports map[string]raftgroup.Progress
}

func newSender(t *testing.T) *sender { return &sender{t: t, reports: map[string]raftgroup.Progress{}} }

func (s *sender) begin(to string, index uint64) (end func(arrived bool)) {
	pin := func() func() {
		s.pinned = append(s.pinned, index)
		return func() {
			i := slices.Index(s.pinned, index)
			s.pinned = slices.Delete(s.pinned, i, i+1)
		}
	}
	ended := s.Begin(to, Checkpoint{Index: index, Pin: pin}, s.now)
	return func(arrived bool) { ended(arrived, s.now) }
}

func (s *sender) pass(d time.Duration) {
	for range d / time.Second {
		s.now += int64(time.Second)
		s.Update(s.now, func(id string) (raftgroup.Progress, bool) {
			report, ok := s.reports[id]
			return report, ok
		})
	}
}

func (s *sender) wantKept(when string, want ...uint64) {
	s.t.Helper()
	if !slices.Equal(s.pinned, want) || s.Any() != (len(want) > 0) {
		s.t.Fatalf("%s: kept checkpoints = %v and Any = %v, want %v", when, s.pinned, s.Any(), want)
	}
}

func TestCheckpointIsKeptUntilEachReceiverHasItsSegments(t *testing.T) {
	s := newSender(t)
	s.begin("a", 10)(true)
	s.begin("b", 10)(true)

	s.reports["a"] = raftgroup.Progress{Applied: 10, Complete: true}
	s.reports["b"] = raftgroup.Progress{Applied: 3, Complete: true} // from before the checkpoint
	s.pass(5 * time.Second)
	s.wantKept("one receiver is complete", 10)

	s.reports["b"] = s.reports["a"]
	s.pass(time.Second)
	s.wantKept("both are complete")
}

func TestFailedTransferReleasesOnlyItsOwnCheckpoint(t *testing.T) {
	s := newSender(t)

	s.begin("a", 10)(false)
	s.wantKept("after a failure")

	s.begin("a", 20)(true)
	s.begin("a", 30)(false)
	s.wantKept("after an arrival and a failure", 20)

	s.begin("a", 40)(true)
	s.wantKept("after another arrival", 40)
}

func TestRetriesWithoutProgressRenewNothing(t *testing.T) {
	for _, arrived := range []bool{false, true} {
		s := newSender(t)
		for range 6 {
			s.begin("a", 10)(arrived)
			s.pass(10 * time.Second)
		}

		end := s.begin("a", 20)
		s.wantKept("during a retry after a minute")
		end(arrived)
		s.wantKept("after that retry")

		s.begin("a", 30)(true)
		s.reports["a"] = raftgroup.Progress{Applied: 30, Fetched: 1}
		s.pass(time.Second)
		s.wantKept("once the receiver fetches", 30)
	}
}

func TestSlowOrBrieflyDisconnectedReceiverKeepsItsCheckpoint(t *testing.T) {
	s := newSender(t)
	end := s.begin("a", 10)
	s.pass(5 * time.Minute)
	s.wantKept("during a long transfer", 10)
	end(true)

	for fetched := range uint64(100) {
		delete(s.reports, "a")
		s.pass(50 * time.Second)
		s.wantKept("while the receiver is disconnected", 10)
		s.reports["a"] = raftgroup.Progress{Applied: 10, Fetched: fetched + 1}
		s.pass(time.Second)
	}

	s.pass(time.Minute)
	s.wantKept("a minute after the last progress")
}

func TestStandbyDelaysCompactionForTenMinutesInAnHourAndKeepsItsFiles(t *testing.T) {
	const standby = "9-standby"
	s := newSender(t)
	s.begin(standby, 10)(true)

	var delayed time.Duration
	for fetched := range uint64(3 * 3600) {
		if s.Any() {
			delayed += time.Second
		}
		s.reports[standby] = raftgroup.Progress{Fetched: fetched}
		s.pass(time.Second)
	}
	if delayed != 3*standbyDelay || len(s.pinned) != 1 {
		t.Errorf("after three hours: delay = %v and kept checkpoints = %v, want %v and one", delayed, s.pinned, 3*standbyDelay)
	}

	s.begin("voter", 20)(true)
	s.SetLowDisk(true)
	s.pass(time.Second)
	s.wantKept("on a low disk", 20)
}
