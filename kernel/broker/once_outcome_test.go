package broker

import (
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// flushedOutcomes keeps the outcomes that were flushed; before is called ahead of each.
type flushedOutcomes struct {
	before       func()
	waiting, got []error
}

func (f *flushedOutcomes) Completed(_ uint64, res kernel.Result) {
	f.before()
	f.waiting = append(f.waiting, res.Err)
}

func (f *flushedOutcomes) Flush() { f.got, f.waiting = append(f.got, f.waiting...), nil }

// TestRepeatOfAnUnknownOutcome: it was confirmed, though the message may not be stored. And an
// outcome is flushed also if another placement group flushes just before it is told.
func TestRepeatOfAnUnknownOutcome(t *testing.T) {
	_, b := serveNode(t)
	c := connect(t, b)
	s, _ := attach(t, c, "c", true, time.Hour)
	o := s.onces
	heard := &flushedOutcomes{before: o.Flush}
	to := c.Publisher(heard).sink
	u, _, err := o.begin(s, 7, to, 1)
	if err != nil {
		t.Fatal(err)
	}
	o.Completed(u.key(), kernel.Result{Err: kernel.Errorf(kernel.CodeUnknown, "", "", "the leadership is lost")})
	if o.Flush(); len(heard.got) != 1 {
		t.Error("the outcome is not flushed")
	}
	if _, _, err := o.begin(s, 7, to, 2); err != nil || len(heard.got) != 2 || heard.got[1] == nil || kernel.CodeOf(heard.got[1]) != kernel.CodeUnknown {
		t.Errorf("the repeat: %v, outcomes %v", err, heard.got)
	}
}

// TestPublishesOfASessionTakeTurns: that of a connection which was taken over while it waited came
// to the log behind a later one of the next, and was confirmed and dropped as a repeat.
func TestPublishesOfASessionTakeTurns(t *testing.T) {
	_, b := serveNode(t)
	c := connect(t, b)
	s, _ := attach(t, c, "c", true, time.Hour)
	heard := &flushedOutcomes{before: func() { // within the call, as nobody gets the message
		if s.onces.turn.TryLock() {
			s.onces.turn.Unlock()
			t.Error("another publish could begin")
		}
	}}
	if _, err := c.Publisher(heard).ToTopicOnce(s, 1, "nowhere", &kernel.Record{}, 1); err != nil || len(heard.got) != 1 {
		t.Errorf("%v, outcomes %v", err, heard.got)
	}
}
