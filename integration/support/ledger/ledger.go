// Package ledger runs clients of every kind that never reconnect or retry, and reports the errors,
// repeats and waits that they see while nodes fail. The cluster tests and the benchmark of failures
// share it.
package ledger

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const pollInterval = 20 * time.Millisecond

// The number of syncs in a row that a Kafka request may take, and a step of a flow with an election.
const (
	syncsPerRequest = 7
	syncsPerStep    = 60
)

// Config configures Start. All nodes must accept harness.ClusterUser.
type Config struct {
	// Nodes stay up. A flow of each kind runs from each of them to the next one.
	Nodes []harness.Addresses
	// Victim, if set, is one more node, which the caller may take away with Lose. Queues are declared
	// there, so that it leads them in RabbitMQ.
	Victim *harness.Addresses
	// RabbitMQ leaves out the kinds that RabbitMQ cannot serve.
	RabbitMQ bool
	// Timeout is how long a flow may go without a new message before it is given up.
	Timeout time.Duration
	// SyncTime is how long a sync may take, if disks are slow. It lengthens Timeout and the Kafka clients' timeout.
	SyncTime time.Duration
}

// Result is what the clients of one kind have seen.
type Result struct {
	Kind     string
	Errors   []error       // refused requests, closed connections, and missing or reordered messages
	Repeats  int           // messages that arrived again
	Longest  time.Duration // between two messages, or until something was freed
	TimedOut bool          // a wait exceeded Config.Timeout
}

// Ledger is a running workload. Its clients are closed when the test ends. Its methods must be
// called from the goroutine of the test.
type Ledger struct {
	t       testing.TB
	config  Config
	stop    context.CancelFunc // stops the senders
	flows   []*flow
	watches []watch
	freed   []*flow // of the watches, after Lose
}

// watch is something that a client of the victim holds. Its release is the one message of the flow.
type watch struct {
	*flow
	awaitRelease func() error
}

// Start connects the clients, and returns when every flow has delivered messages.
func Start(t testing.TB, config Config) *Ledger {
	ctx, stop := context.WithCancel(t.Context())
	l := &Ledger{t: t, config: config, stop: stop}
	for _, k := range kinds {
		if (config.RabbitMQ && k.triviumOnly) || (config.Victim == nil && k.needsVictim) {
			continue
		}
		for i := range config.Nodes {
			f := l.newFlow(k.name, i)
			l.flows = append(l.flows, f)
			go f.run(ctx, k.connect(f))
		}
	}
	if config.Victim != nil {
		l.watch(QueueFreed, (*flow).holdQueue)
		l.watch(DeliveryFreed, (*flow).holdDelivery)
	}
	l.AwaitProgress()
	for _, f := range l.flows {
		f.update(func() { f.result.Longest = 0 })
	}
	return l
}

func (l *Ledger) newFlow(kind string, from int) *flow {
	nodes := l.config.Nodes
	return &flow{
		t:        l.t,
		ctx:      l.t.Context(),
		name:     harness.Name("ledger"),
		from:     nodes[from],
		to:       nodes[(from+1)%len(nodes)],
		victim:   l.config.Victim,
		timeout:  l.config.Timeout + syncsPerStep*l.config.SyncTime,
		syncTime: l.config.SyncTime,
		pace:     100 * time.Millisecond,
		result:   Result{Kind: kind},
		received: map[int]bool{},
		pending:  map[int]bool{},
		progress: time.Now(),
	}
}

func (l *Ledger) watch(kind string, hold func(*flow) (awaitRelease func() error)) {
	f := l.newFlow(kind, 0)
	l.watches = append(l.watches, watch{f, hold(f)})
}

// Lose calls fail, which must take the victim away for good. It waits until the victim's exclusive
// queue and its unacknowledged delivery are freed.
func (l *Ledger) Lose(fail func()) {
	for _, w := range l.watches {
		w.update(func() { w.progress = time.Now() })
		go func() {
			w.fail(w.awaitRelease(), "wait for the release")
			w.receive([]byte("0"))
		}()
	}
	fail()
	for _, w := range l.watches {
		w.await(func() bool { return len(w.received) > 0 }, w.timeOut)
		l.freed = append(l.freed, w.flow)
	}
}

// AwaitProgress waits until each flow has ended, or has delivered a message that was sent after the call.
func (l *Ledger) AwaitProgress() {
	sent := make([]int, len(l.flows))
	for i, f := range l.flows {
		f.update(func() { sent[i] = f.sent })
	}
	for i, f := range l.flows {
		f.await(func() bool { return f.highest > sent[i] }, f.timeOut)
	}
}

// Finish waits for progress, stops the senders, and waits for the messages that they have sent.
// It returns a result for each kind that ran.
func (l *Ledger) Finish() []Result {
	l.AwaitProgress()
	l.stop()
	for _, f := range l.flows {
		f.await(func() bool { return f.stopped }, f.timeOut)
		f.await(func() bool { return len(f.pending) == 0 }, func() {
			f.record(fmt.Errorf("%d of %d messages are missing", len(f.pending), f.sent))
		})
	}
	var results []Result
	for _, f := range slices.Concat(l.flows, l.freed) {
		f.update(func() { f.over = true })
		results = merge(results, f.result)
	}
	return results
}

// merge appends r, or adds it to the last result if that is of the same kind.
func merge(results []Result, r Result) []Result {
	if len(results) == 0 || results[len(results)-1].Kind != r.Kind {
		return append(results, r)
	}
	last := &results[len(results)-1]
	last.Errors = append(last.Errors, r.Errors...)
	last.Repeats += r.Repeats
	last.Longest = max(last.Longest, r.Longest)
	last.TimedOut = last.TimedOut || r.TimedOut
	return results
}
