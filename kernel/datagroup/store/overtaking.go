package store

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/invariants"
)

// overtakeEvery is how often publishes are answered while a KV write is in progress.
const overtakeEvery = 5 * time.Millisecond

// overtaking lets the completer confirm publishes before the KV writes that precede them in the
// log, which may stall for seconds while the KV store compacts. A publish overtakes only if it has
// no KV writes itself and no earlier publish of its Completion is waiting, so each Completion still
// gets its outcomes in log order. Commands never overtake.
type overtaking struct {
	timed bool // false in simulations, which have no timers
	timer *time.Timer

	// While writing is set, the timer's goroutine acts for the completer and mu guards all of the
	// completer's state.
	mu      sync.Mutex
	writing bool

	waiting map[kernel.Completion]int // examined publishes that were not answered
	peeked  int                       // tasks in the mailbox that were examined
}

// release notes that an examined publish of done is answered in its turn.
func (o *overtaking) release(done kernel.Completion) {
	o.waiting[done]--
	if o.waiting[done] == 0 {
		delete(o.waiting, done)
	}
}

// beginWrite answers the publishes that may overtake the next KV write, and keeps doing so
// until endWrite.
func (c *completer) beginWrite() {
	o := &c.overtaking
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writing = true
	c.overtake(c.rest)
	c.overtakeQueued()
	switch {
	case !o.timed:
	case o.timer == nil:
		o.timer = time.AfterFunc(overtakeEvery, c.onOvertakeTimer)
	default:
		o.timer.Reset(overtakeEvery)
	}
}

func (c *completer) onOvertakeTimer() {
	o := &c.overtaking
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.writing {
		c.overtakeQueued()
		o.timer.Reset(overtakeEvery)
	}
}

func (c *completer) endWrite() {
	o := &c.overtaking
	o.mu.Lock()
	defer o.mu.Unlock()
	o.writing = false
	if o.timer != nil {
		o.timer.Stop()
	}
}

// overtakeQueued calls overtake for the new tasks in the mailbox, and flushes the completions.
func (c *completer) overtakeQueued() {
	queued := c.box.peek(c.overtaking.peeked)
	c.overtaking.peeked += len(queued)
	c.overtake(queued)
	c.flushMarked()
}

// overtake answers the publishes of tasks that need not wait. All earlier tasks have been examined.
func (c *completer) overtake(tasks []task) {
	o := &c.overtaking
	for _, t := range tasks {
		pr := t.proposal
		if pr == nil || pr.examined || pr.answered {
			continue
		}

		if invariants.Enabled {
			pr.checkOutcome()
		}
		pr.examined = true
		for i := range pr.pend {
			p := &pr.pend[i]
			if p.needsKV || pr.Err != nil || o.waiting[p.done] > 0 {
				if o.waiting == nil {
					o.waiting = make(map[kernel.Completion]int)
				}
				o.waiting[p.done]++
				continue
			}
			p.answered = true
			p.done.Completed(p.token, pr.result(p))
			c.mark(p.done)
		}
	}
}
