package store

import (
	"errors"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/record"
)

// senderResults collects outcomes by number.
type senderResults map[uint64]kernel.Result

func (r senderResults) Completed(number uint64, res kernel.Result) { r[number] = res }
func (senderResults) Flush()                                       {}

func TestSenderRemembersFirstOutcomes(t *testing.T) {
	s := newStepped(t)
	part := s.topic(t, 1)[0]
	set := s.Targets(part)
	sender := NewSender(s.Replica, 1, 5, 1, senderResults{})
	batch := func(sequence int32) []byte {
		var b record.Builder
		b.SetProducer(7, 0, sequence)
		b.Append(numbered(0))
		return b.Bytes()
	}

	must(t, s.Append(set, numbered(1), sender, 1))
	must(t, s.AppendBatch(part, batch(0), sender, 2))
	must(t, s.AppendBatch(part, batch(9), sender, 3))
	sender.Completed(4, kernel.Result{Offset: -1, Err: tooLarge(2, 1)})
	sender.Completed(5, kernel.Result{Offset: -1, Unmatched: true})
	must(t, s.Append(set, numbered(6), &Amended{To: sender, Err: kernel.ErrQueueFull}, 6))
	must(t, s.Append(set, numbered(8), sender, 8)) // 7 is still in progress
	for i := 1; i < len(s.log.entries); i++ {
		s.commit(i, 1)
	}

	got := s.fsm.SenderOutcomes(5, 1, 20)
	want := []kernel.Result{
		{Offset: -1}, {Offset: 1}, {Offset: -1, Err: &kernel.Error{Code: kernel.CodeSequenceGap}}, {Offset: -1, Err: tooLarge(2, 1)},
		{Offset: -1, Unmatched: true}, {Offset: -1, Err: kernel.ErrQueueFull}, {Offset: -1, Err: errUnknown}, {Offset: -1},
	}

	equal := func(a, b kernel.Result) bool {
		sameKind := kernel.CodeOf(a.Err) == kernel.CodeOf(b.Err) && kernel.CauseOf(a.Err) == kernel.CauseOf(b.Err)
		sameError := (a.Err == nil) == (b.Err == nil) && sameKind
		return a.Offset == b.Offset && a.Unmatched == b.Unmatched && sameError
	}
	if !slices.EqualFunc(got, want, equal) {
		t.Errorf("remembered outcomes = %+v, want %+v", got, want)
	}
}

func TestNumberedAppendsAreAppliedOnlyInOrderAndInTheirTerm(t *testing.T) {
	for name, apply := range map[string]func(*stepped){
		"behind an entry that Raft refused": func(s *stepped) {
			s.log.entries[1].failed(raftgroup.ErrNotApplied)
			s.commit(2, 1)
		},
		"in a later term": func(s *stepped) {
			s.commit(1, 2)
			s.commit(2, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newStepped(t)
			set := s.Targets(s.topic(t, 1)[0])
			results := senderResults{}
			sender := NewSender(s.Replica, 1, 5, 1, results)
			large := &kernel.Record{Value: make([]byte, entryTarget)} // each gets its own entry
			must(t, s.Append(set, large, sender, 1))
			must(t, s.Append(set, large, sender, 2))
			apply(s)

			if stored := s.fsm.Metrics.Records.Load(); stored != 0 || !errors.Is(results[2].Err, errNotApplied) {
				t.Errorf("%d records are stored, and the second outcome is %v; want none, and %v",
					stored, results[2].Err, errNotApplied)
			}
			if err := s.Append(set, large, sender, 3); err != error(errSenderClosed) {
				t.Errorf("next append = %v, want %v", err, errSenderClosed)
			}
		})
	}
}
