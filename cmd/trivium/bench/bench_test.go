package bench

import (
	"errors"
	"strings"
	"testing"
	"time"
)

func TestHistogramQuantiles(t *testing.T) {
	var h histogram
	for i := 1; i <= 1000; i++ {
		h.add(time.Duration(i) * time.Millisecond)
	}
	for q, want := range map[float64]float64{0.50: 500, 0.99: 990} {
		if got := h.quantile(q); got < want*0.96 || got > want*1.04 {
			t.Errorf("quantile %v is %v ms, want %v within 4 %%", q, got, want)
		}
	}

	if h.max() != 1000 {
		t.Errorf("max is %v ms, want 1000", h.max())
	}
}

func TestLostAndDuplicateMessagesAreCounted(t *testing.T) {
	s := newReceivedSet(2)
	for _, seq := range []uint64{0, 1, 3, 3, 200} {
		s.receive(0, seq)
	}
	s.receive(1, 0)
	s.receive(7, 0) // no such publisher
	received, duplicates, lost := s.result([]uint64{5, 2})

	if received != 6 || duplicates != 1 || lost != 3 { // publisher 0 lost messages 2 and 4; publisher 1 lost message 1
		t.Errorf("got %d received, %d duplicates, %d lost; want 6, 1, 3", received, duplicates, lost)
	}
	if s.total() != 5 {
		t.Errorf("got %d distinct messages, want 5", s.total())
	}
}

func TestWindowConfirmsInAnyOrder(t *testing.T) {
	var h histogram
	w := newWindow(4, &h)

	if seq, n := w.take(10); seq != 0 || n != 4 {
		t.Fatalf("empty window: got %d slots from sequence %d, want 4 from 0", n, seq)
	}

	w.confirm(2, false)
	w.confirm(2, false) // a duplicate confirm must not be counted
	w.confirm(1, true)
	if seq, n := w.take(10); seq != 4 || n != 3 {
		t.Fatalf("after 3 confirms: got %d slots from sequence %d, want 3 from 4", n, seq)
	}
	if p, c := w.counts(); p != 7 || c != 3 {
		t.Errorf("got %d published, %d confirmed; want 7, 3", p, c)
	}

	w.close(errors.New("gone"))
	if _, n := w.take(1); n != 0 {
		t.Errorf("closed window: got %d slots, want 0", n)
	}
	if w.drain() == nil {
		t.Error("drain succeeded with unconfirmed messages, want an error")
	}
}

func TestMessageHeaderRoundTrip(t *testing.T) {
	p := make([]byte, headerSize)
	stamp(p, 3, 1<<33, 99)
	if pub, seq, sent, err := parse(p); pub != 3 || seq != 1<<33 || sent != 99 || err != nil {
		t.Errorf("parse: got publisher %d, sequence %d, timestamp %d, error %v; want 3, 1<<33, 99, nil", pub, seq, sent, err)
	}
	if _, _, _, err := parse([]byte("somebody else's message")); err == nil {
		t.Error("parse accepted a message without a benchmark header, want an error")
	}
}

func TestOptionsThatCannotTakeEffectAreRefused(t *testing.T) {
	for want, options := range map[string]Options{
		"publishers (0)":  {Size: 100, Outstanding: 1},
		"outstanding (0)": {Size: 100, Publishers: 1},
		"no priorities":   {Size: 100, Publishers: 1, Outstanding: 1, Priorities: 5},
	} {
		if _, err := Run(t.Context(), "mixed", options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Run with %+v: got the error %v, want one with %q", options, err, want)
		}
	}
}
