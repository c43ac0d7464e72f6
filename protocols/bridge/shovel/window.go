package shovel

import "context"

const (
	// maxWindowBytes is the size of the unsettled messages at which a runner receives no more.
	maxWindowBytes = 32 << 20
	// maxUnsettled bounds how far a runner reads beyond a message that waits, and so what a restart may repeat.
	maxUnsettled = 1 << 16
)

// windowLimits are the numbers at which a runner receives no more messages. One batch may exceed them.
type windowLimits struct {
	unsettled    int // the messages without an outcome, and those that wait for an earlier one to be settled
	pending      int // the messages without an outcome, at a dispatcher
	deniedTopics int // the destinations for which a forwarder holds denied messages
}

// window accounts for the messages that a runner has received from an open source and has not settled.
// Messages get their outcomes in any order. Unless they are Independent, the window settles them in the order of
// their arrival, so neither a stored position nor a cumulative acknowledgement passes a pending message. For example,
// if messages 2 and 3 are done before message 1, they wait in behind, and all three are settled together.
type window struct {
	task   Task
	source Source
	limits windowLimits

	received int64              // the order of the next message
	oldest   int64              // the order of the oldest unsettled message, unless they are Independent
	behind   map[int64]*Message // by order: those that have an outcome and wait for an earlier one
	pending  int                // the number of messages without an outcome
	bytes    int                // of the unsettled messages
}

func newWindow(task Task, source Source, limits windowLimits) *window {
	return &window{task: task, source: source, limits: limits, behind: map[int64]*Message{}}
}

// add numbers and prepares the messages that the source has returned.
func (w *window) add(batch []*Message) {
	for _, m := range batch {
		m.order = w.received
		w.received++
		if m.View != nil {
			m.size = m.View.Size
		}
		w.bytes += m.size

		if !m.Omit && m.Invalid == nil {
			w.task.Prepare(m)
		}
	}
	w.pending += len(batch)
}

// isFull reports whether there are too many unsettled messages to receive more.
func (w *window) isFull() bool {
	return w.pending+len(w.behind) >= w.limits.unsettled || w.bytes >= maxWindowBytes
}

// finish takes messages that have their outcome, and settles those that may be settled. After an error
// the source must be closed.
func (w *window) finish(ctx context.Context, done []*Message) error {
	w.pending -= len(done)

	ready := make([]*Message, 0, len(done))
	for _, m := range done {
		if m.Independent {
			ready = append(ready, m)
			continue
		}
		if m.order != w.oldest {
			w.behind[m.order] = m
			continue
		}
		for ; m != nil; m = w.behind[w.oldest] {
			delete(w.behind, m.order)
			ready = append(ready, m)
			w.oldest++
		}
	}
	if len(ready) == 0 {
		return nil
	}

	for _, m := range ready {
		w.bytes -= m.size
	}
	if err := w.source.Settle(ctx, ready); err != nil {
		return err
	}
	return w.task.Settled(ctx, ready)
}
