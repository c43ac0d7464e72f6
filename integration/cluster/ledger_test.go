package cluster

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/slow"
)

// ledgerTimeout bounds each wait of a ledger. It exceeds the 30 s for which the broker waits.
const ledgerTimeout = time.Minute

// ledger runs clients of every kind that never reconnect or retry. Any error, missing message,
// repeat or change of order fails the test.
type ledger struct {
	t       *testing.T
	ctx     context.Context // ends when the senders must stop
	senders sync.WaitGroup
	flows   []*flow
}

// flow is a series of numbered messages from a client of one node to a client of another.
type flow struct {
	t        *testing.T
	kind     string
	name     string // of its queue or topic
	from, to *harness.Node

	// The setup of a kind may change these.
	pace      time.Duration
	unordered bool
	mayRepeat bool

	mu       sync.Mutex
	sent     int
	received map[int]bool
	progress time.Time
	longest  time.Duration // between two messages
	over     bool          // it has failed, or the test has checked it
}

// fail reports the first failure of the flow, unless err is nil.
func (f *flow) fail(err error, what string) {
	if err != nil {
		f.errorf("%s: %v", what, err)
	}
}

func (f *flow) errorf(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.over {
		f.t.Errorf("%s from node %d to node %d: "+format, append([]any{f.kind, f.from.ID, f.to.ID}, args...)...)
	}
	f.over = true
}

// receive records the arrival of a message.
func (f *flow) receive(body []byte) {
	n, err := strconv.Atoi(string(body))
	f.fail(err, "parse a message")
	f.mu.Lock()
	repeat, want := f.received[n], len(f.received)
	f.received[n] = true
	if !f.progress.IsZero() {
		f.longest = max(f.longest, time.Since(f.progress))
	}
	f.progress = time.Now()
	f.mu.Unlock()
	switch {
	case repeat && !f.mayRepeat:
		f.errorf("got message %d again", n)
	case n != want && !f.unordered:
		f.errorf("got message %d, want %d", n, want)
	}
}

func (f *flow) counts() (sent, received int, over bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.sent, len(f.received), f.over
}

// runLedger runs a flow of each kind from each of the nodes to the next one during an event.
func runLedger(t *testing.T, nodes []*harness.Node, event func(*ledger)) {
	ctx, stop := context.WithCancel(t.Context())
	l := &ledger{t: t, ctx: ctx}
	defer func() {
		stop()
		for _, f := range l.flows {
			f.mu.Lock()
			f.over = true
			f.mu.Unlock()
		}
	}()
	for i, from := range nodes {
		for kind, setUp := range flowKinds {
			f := &flow{t: t, kind: kind, name: harness.Name("ledger"), from: from, to: nodes[(i+1)%len(nodes)], pace: 100 * time.Millisecond, received: map[int]bool{}}
			l.start(f, setUp(f))
		}
	}
	l.awaitProgress()
	event(l)
	l.awaitProgress()
	stop()
	l.senders.Wait()
	l.await("all messages have arrived", func(f *flow) bool {
		sent, received, _ := f.counts()
		return received >= sent
	})
	longest := map[string]time.Duration{}
	for _, f := range l.flows {
		f.mu.Lock()
		longest[f.kind] = max(longest[f.kind], f.longest.Round(100*time.Millisecond))
		f.mu.Unlock()
	}
	t.Logf("longest waits: %v", longest)
}

func (l *ledger) start(f *flow, send func(body []byte) error) {
	l.flows = append(l.flows, f)
	l.senders.Go(func() {
		for n := 0; l.ctx.Err() == nil; n++ {
			if err := send(strconv.AppendInt(nil, int64(n), 10)); err != nil {
				f.fail(err, "send")
				return
			}
			f.mu.Lock()
			f.sent++
			f.mu.Unlock()
			pause(l.ctx, f.pace)
		}
	})
}

// awaitProgress waits until each flow has delivered a message that was sent after the call.
func (l *ledger) awaitProgress() {
	before := map[*flow]int{}
	for _, f := range l.flows {
		before[f], _, _ = f.counts()
	}
	l.await("a new message arrives", func(f *flow) bool {
		_, received, _ := f.counts()
		return received > before[f]+1
	})
}

// await waits until each flow has failed or meets a condition.
func (l *ledger) await(what string, met func(*flow) bool) {
	deadline := time.Now().Add(ledgerTimeout)
	for _, f := range l.flows {
		for !met(f) {
			sent, received, over := f.counts()
			if over {
				break
			}
			if time.Now().After(deadline) {
				f.errorf("timed out waiting until %s; %d sent, %d received", what, sent, received)
			}
			pause(l.t.Context(), 20*time.Millisecond)
		}
	}
}

// pauseNodes stops nodes for a time, and waits until all flows have recovered.
func (l *ledger) pauseNodes(d time.Duration, nodes ...*harness.Node) {
	for _, n := range nodes {
		harness.Must(l.t, n.Pause())
	}
	pause(l.t.Context(), d)
	for _, n := range nodes {
		harness.Must(l.t, n.Continue())
	}
	l.awaitProgress()
}

// terms returns the sum of the terms of all Raft groups.
func (a *testCluster) terms() (sum uint64) {
	s, err := a.c.Nodes[0].Status()
	harness.Must(a.t, err)
	for _, g := range s.Groups {
		sum += g.Term
	}
	return sum
}

// Pauses give no client an error or a repeated message. Nor does a crash, except for the clients of
// that node.
func TestLedgerOverPausesAndACrash(t *testing.T) {
	slow.Skip(t)
	a := newIdleCluster(t, harness.ClusterConfig{Nodes: 3})
	victim := a.c.Nodes[2]
	runLedger(t, a.without(victim), func(l *ledger) {
		l.pauseNodes(3*time.Second, a.c.Nodes[0])
		l.pauseNodes(2*time.Second, a.c.Nodes...)
		a.waitHealthy()
		victim.Kill()
	})
}

func TestLedger(t *testing.T) {
	requireNemeses(t)
	config := harness.ClusterConfig{Nodes: 3}
	t.Run("pauses of one node", func(t *testing.T) {
		a := newIdleCluster(t, config)
		runLedger(t, a.c.Nodes, func(l *ledger) {
			for _, d := range []time.Duration{400 * time.Millisecond, 1200 * time.Millisecond, 3 * time.Second} {
				for _, n := range a.c.Nodes {
					l.pauseNodes(d, n)
				}
			}
		})
	})
	t.Run("pauses of all nodes", func(t *testing.T) {
		a := newIdleCluster(t, config)
		runLedger(t, a.c.Nodes, func(l *ledger) {
			before := a.terms()
			for _, d := range []time.Duration{time.Second, 2 * time.Second, 3 * time.Second} {
				l.pauseNodes(d, a.c.Nodes...)
			}
			t.Logf("%d new terms", a.terms()-before)
		})
	})
	for name, fail := range map[string]func(*harness.Node) error{
		"kill": func(n *harness.Node) error { n.Kill(); return nil },
		"stop": func(n *harness.Node) error { _, err := n.Stop(); return err },
		"hang": (*harness.Node).Pause,
	} {
		t.Run(name, func(t *testing.T) {
			a := newIdleCluster(t, config)
			victim := a.c.Nodes[2]
			harness.Must(t, victim.Lead())
			runLedger(t, a.without(victim), func(*ledger) { harness.Must(t, fail(victim)) })
		})
	}
}
