package transient

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// receipt counts its holds.
type receipt struct{ held int }

func (r *receipt) Hold()    { r.held++ }
func (r *receipt) Release() { r.held-- }

// newTestLink returns a link that is up, and whose stream the test plays.
func newTestLink() *link {
	s := &Service{cfg: Config{Discards: kernel.NewDiscards(zerolog.Nop())}}
	return &link{
		s:        s,
		up:       true,
		wake:     make(chan struct{}, 1),
		lost:     make(map[uint64]struct{}),
		watchdog: rpc.StartWatchdog(time.Hour, func() int { return 0 }, func() {}),
	}
}

func feed(size int, r Receipt, to ...*routing.Subscription) {
	new(Feeder).Feed("/", to, &kernel.TransientMessage{Name: "t", Record: &kernel.Record{Value: make([]byte, size)}}, r)
}

func TestOneCopyPerNode(t *testing.T) {
	a := newTestLink()
	b := newTestLink()

	r := &receipt{}
	feed(1, r, &routing.Subscription{Link: a, Handle: 2}, &routing.Subscription{Link: b, Handle: 2},
		&routing.Subscription{Link: a, Handle: 4, QoS: 1})
	for l, want := range map[*link][]uint64{a: {2, 4}, b: {2}} {
		if got := l.next().Messages; len(got) != 1 || !slices.Equal(got[0].Filters, want) {
			t.Errorf("sent %v, want one message for the filters %v", got, want)
		}
	}

	if r.held != 1 {
		t.Errorf("%d holds before the acknowledgement, want 1 for the node with a QoS 1 subscriber", r.held)
	}

	a.acknowledge(1)
	if r.held != 0 || a.bytes != 0 {
		t.Errorf("%d holds and %d bytes after the acknowledgement, want none", r.held, a.bytes)
	}
}

func TestBrokenLinkKeepsMessagesUntilItCloses(t *testing.T) {
	l, r := newTestLink(), &receipt{}
	to := &routing.Subscription{Link: l, Handle: 2, QoS: 1}
	feed(1, r, to)
	l.next()
	l.reset()
	feed(1, r, to)

	if n := l.s.cfg.Discards.Count(kernel.DiscardUnreachable); n != 0 || r.held != 0 {
		t.Errorf("%d discards and %d holds, want none", n, r.held)
	}

	for number := uint64(1); number <= 2; number++ {
		if b := l.next(); b.Number != number || len(b.Messages) != 1 || len(b.Lost) != 0 {
			t.Errorf("the next stream sends %v, want batch %d with one message", b, number)
		}
	}

	l.reset()
	l.close()
	feed(1, r, to)
	if n := l.s.cfg.Discards.Count(kernel.DiscardUnreachable); n != 3 {
		t.Errorf("%d discards after the link has closed, want 3", n)
	}
}

func TestFullBrokenLinkReportsLossBeforeLaterMessages(t *testing.T) {
	l := newTestLink()
	to := &routing.Subscription{Link: l, Handle: 2, QoS: 1}
	feed(linkBytes, nil, to)
	l.next()
	l.reset()
	feed(1, nil, &routing.Subscription{Link: l, Handle: 4, QoS: 1})
	feed(1, nil, &routing.Subscription{Link: l, Handle: 6})
	l.next()
	l.acknowledge(1)
	feed(1, nil, to)
	for range 2 { // the report is repeated until it is acknowledged
		if got := l.next().Lost; !slices.Equal(got, []uint64{4}) {
			t.Errorf("the batch after the gap reports losses for %v, want [4]", got)
		}
		l.reset()
	}
}

func TestFullLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newTestLink()
		reliable := &routing.Subscription{Link: l, Handle: 2, QoS: 1}
		feed(linkBytes, nil, reliable)
		feed(1, nil, &routing.Subscription{Link: l, Handle: 4})
		go feed(1, nil, reliable)
		synctest.Wait()
		l.next()

		if l.next() != nil {
			t.Error("a full link took another message")
		}

		l.acknowledge(1)
		synctest.Wait()
		if b := l.next(); b == nil || len(b.Messages) != 1 || len(b.Lost) != 0 {
			t.Errorf("sent %v once there was space, want the QoS 1 message", b)
		}
		if n := l.s.cfg.Discards.Count(kernel.DiscardUnreachable); n != 1 {
			t.Errorf("%d discards, want 1 for the QoS 0 message", n)
		}
	})
}
