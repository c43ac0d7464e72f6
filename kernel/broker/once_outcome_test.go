package broker

import (
	"slices"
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

// TestRepeatAfterATakeover: the connection that was taken over waited for its outcome until it gave
// up, and the repeat had none if the first publish was refused.
func TestRepeatAfterATakeover(t *testing.T) {
	_, b := serveNode(t)
	s, _ := attach(t, connect(t, b), "c", true, time.Hour)
	o := s.onces
	repeated := func(number uint16) (u *use, first, second *flushedOutcomes) {
		first, second = &flushedOutcomes{before: func() {}}, &flushedOutcomes{before: func() {}}
		u, _, err := o.begin(s, number, newSink(first), 1)
		if again, _, repeatErr := o.begin(s, number, newSink(second), 1); err != nil || repeatErr != nil || again != nil {
			t.Fatalf("the publish: %v; its repeat: %v, %v", err, again, repeatErr)
		}
		return u, first, second
	}

	u, first, second := repeated(1)
	o.Completed(u.key(), kernel.Result{})
	if o.Flush(); !slices.Equal(first.got, []error{nil}) || !slices.Equal(second.got, []error{nil}) {
		t.Errorf("stored: the first hears %v, the second %v", first.got, second.got)
	}

	u, first, second = repeated(2)
	o.cancel(u) // the first has its error from its call
	if len(first.got) != 0 || !slices.Equal(second.got, []error{errFirstRefused}) {
		t.Errorf("refused: the first hears %v, the second %v", first.got, second.got)
	}
}
