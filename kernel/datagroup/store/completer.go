package store

import (
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/invariants"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// task is a work item of the completer: a resolved proposal or a function to run in
// order.
type task struct {
	proposal *proposal
	call     func()
}

// completer finishes resolved proposals in order: it writes KV state, runs publish
// completions and sends command results. Only publishes may overtake a KV write; see overtaking.
// It runs on one goroutine, and implements fsm.Completer.
type completer struct {
	box         mailbox[task]
	write       func([]kvstate.Write) error // KV writes of entries, in their order
	onCompleted func([]*proposal)
	failed      func(error)
	commit      prometheus.Observer
	clock       clock
	manual      bool // callers step it themselves, as in tests

	added []task // from the state machine, until Post; guarded by its lock

	flush  []kernel.Completion // completions called in this step
	marked map[kernel.Completion]struct{}
	done   []*proposal
	writes []kvstate.Write

	rest   []task // the step's remaining tasks, during a KV write
	peeked int    // tasks in box that answerEarly has seen

	overtaking overtaking
}

// maxKVWrite is the batch size in bytes for KV writes of several entries. One commit
// per entry would make replay too slow.
const maxKVWrite = 256 << 10

func newCompleter(c clock, h prometheus.Observer) *completer {
	return &completer{box: newMailbox[task](), clock: c, commit: h, marked: make(map[kernel.Completion]struct{})}
}

func (c *completer) post(proposals ...*proposal) {
	for _, pr := range proposals {
		c.box.post(task{proposal: pr})
	}
}

func (c *completer) Add(p fsm.Proposal) { c.added = append(c.added, task{proposal: p.(*proposal)}) }

func (c *completer) AddPuts(index uint64, puts []byte) {
	c.Add(&proposal{Outcome: fsm.Outcome{Index: index, Puts: [][]byte{puts}}})
}

func (c *completer) AddCall(fn func()) { c.added = append(c.added, task{call: fn}) }

func (c *completer) Post() {
	c.box.post(c.added...)
	clear(c.added)
	c.added = c.added[:0]
}

// Run runs fn in order with the proposals and returns its result.
func (c *completer) Run(fn func() error) error {
	done := make(chan error, 1)
	if !c.box.post(task{call: func() { done <- fn() }}) {
		return errStopped
	}
	for c.manual && c.step() {
	}
	return <-done
}

// step processes all queued tasks and reports whether there were any.
func (c *completer) step() bool {
	tasks := c.box.take()
	c.peeked = 0
	c.overtaking.peeked = 0
	if len(tasks) == 0 {
		c.box.recycle(tasks)
		return false
	}

	for i := 0; i < len(tasks); {
		if call := tasks[i].call; call != nil {
			call()
			i++
			continue
		}

		c.rest = tasks[i:]
		n, err := c.writeKV(c.rest)
		c.rest = nil

		now := c.clock.mono()
		for _, e := range tasks[i : i+n] {
			if err != nil && len(e.proposal.Puts) > 0 {
				e.proposal.Err = err
			}
			c.answer(e.proposal, now)
			c.done = append(c.done, e.proposal)
		}
		i += n
	}

	c.flushMarked()
	c.onCompleted(c.done)
	clear(c.done)
	c.done = c.done[:0]
	c.box.recycle(tasks)
	return true
}

// flushMarked flushes the completions that were called since the last time.
func (c *completer) flushMarked() {
	for _, done := range c.flush {
		done.Flush()
	}
	clear(c.flush)
	c.flush = c.flush[:0]
	clear(c.marked)
}

// answerEarly answers the proposals that wait behind a KV write, which may not succeed until consumers, purges or
// deletions have freed disk space. Proposals with KV writes get CodeUnknown, because reads do not see the writes yet.
// Only the write function may call it.
func (c *completer) answerEarly(cause error) {
	c.overtaking.mu.Lock()
	defer c.overtaking.mu.Unlock()

	queued := c.box.peek(c.peeked)
	c.peeked += len(queued)
	now := c.clock.mono()
	for _, t := range slices.Concat(c.rest, queued) {
		pr := t.proposal
		if pr == nil || pr.answered {
			continue
		}
		if len(pr.Puts) > 0 {
			pr.Err = kernel.NewError(kernel.CodeUnknown, "KV state: %v", cause)
		}
		c.answer(pr, now)
	}
	c.flushMarked()
}

// writeKV applies the KV writes of the first proposals in the list and returns their
// number.
func (c *completer) writeKV(list []task) (n int, err error) {
	size := 0
	for n < len(list) && list[n].call == nil && size < maxKVWrite {
		pr := list[n].proposal
		n++
		if len(pr.Puts) == 0 {
			continue
		}
		for _, put := range pr.Puts {
			size += len(put)
		}
		c.writes = append(c.writes, kvstate.Write{Index: pr.Index, Puts: pr.Puts})
	}

	if len(c.writes) == 0 {
		return n, nil
	}
	c.beginWrite()
	err = c.write(c.writes)
	c.endWrite()
	clear(c.writes)
	c.writes = c.writes[:0]
	if err == nil {
		return n, nil
	}

	if !errors.Is(err, vfs.ErrNoSpace) { // ErrNoSpace means that the group is already stopping
		c.failed(err)
	}
	return n, kernel.NewError(kernel.CodeUnknown, "KV state: %v", err)
}

// answer passes the results of a proposal to its publish completions and command channels, at most once.
func (c *completer) answer(pr *proposal, now int64) {
	if pr.answered {
		return
	}

	if invariants.Enabled {
		pr.checkOutcome()
	}
	pr.answered = true
	if pr.proposedAt != 0 && pr.Err == nil {
		c.commit.Observe(time.Duration(now - pr.proposedAt).Seconds())
	}
	var last kernel.Completion
	for i := range pr.pend {
		p := &pr.pend[i]
		if p.answered {
			continue
		}

		if pr.examined {
			c.overtaking.release(p.done)
		}
		p.done.Completed(p.token, pr.result(p))
		if p.done != last {
			last = p.done
			c.mark(last)
		}
	}

	for i, ch := range pr.commands {
		if ch == nil {
			continue // reported through a completion
		}
		res := fsm.CommandResult{Err: pr.Err}
		if pr.Err == nil {
			res = pr.Answers[i]
		}
		ch <- res
	}
}

// mark notes that a completion is to be flushed, once per step.
func (c *completer) mark(done kernel.Completion) {
	if n := len(c.flush); n > 0 && n <= 8 {
		if slices.Contains(c.flush, done) {
			return
		}
	} else if n > 8 {
		if len(c.marked) == 0 {
			for _, d := range c.flush {
				c.marked[d] = struct{}{}
			}
		}
		if _, ok := c.marked[done]; ok {
			return
		}
		c.marked[done] = struct{}{}
	}
	c.flush = append(c.flush, done)
}
