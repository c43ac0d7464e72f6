package mqtt

import (
	"bytes"
	"slices"
)

// maxPassed limits how many waiting QoS 0 deliveries a later QoS 0 delivery may overtake.
const maxPassed = 32

// queued is a delivery that waits for a slot, or for earlier messages to be sent.
type queued struct {
	frame
	subscriber *subscriber
	qos        byte
	paused     bool // arrived while window.pauses was above 0
	partition  int32
	offset     int64
	expires    int64  // ms since 1970, 0 = never
	arrival    uint64 // orders the deliveries of a window's two queues
}

// queue holds deliveries in the order of their arrival.
type queue struct {
	items []queued // from head on
	head  int
	block []byte // its spare capacity is for the next frames; see store
}

// A queue with at least longQueue deliveries keeps their frames in blocks of blockBytes, if several fit.
const (
	longQueue  = 64
	blockBytes = 8 << 10
)

// store returns a copy of the frame of a delivery that is about to be queued. Deliveries leave in the order of their
// arrival, so the frames in a block are freed at about the same time.
func (q *queue) store(frame []byte) []byte {
	if q.len() < longQueue || len(frame) > blockBytes/8 {
		return bytes.Clone(frame)
	}

	if len(frame) > cap(q.block)-len(q.block) {
		q.block = make([]byte, 0, blockBytes)
	}
	start := len(q.block)
	q.block = append(q.block, frame...)
	return q.block[start:len(q.block):len(q.block)]
}

func (q *queue) len() int { return len(q.items) - q.head }

// first returns the oldest delivery, or nil.
func (q *queue) first() *queued {
	if q.len() == 0 {
		return nil
	}
	return &q.items[q.head]
}

// remove removes and returns the delivery at position i, counted from the oldest.
func (q *queue) remove(i int) queued {
	front := q.items[q.head : q.head+i+1]
	p := front[i]
	if i > 0 {
		copy(front[1:], front)
	}
	front[0] = queued{}
	q.head++
	if q.len() == 0 || (q.head >= 64 && q.head >= q.len()) {
		n := copy(q.items, q.items[q.head:])
		clear(q.items[n:])
		q.items, q.head = q.items[:n], 0
	}
	return p
}

// queueLen returns the number of queued deliveries.
func (w *window) queueLen() int { return w.queued.len() + w.queuedQoS0.len() }

// oldest returns the queue that has the oldest delivery. If both queues are empty, it returns an empty queue.
func (w *window) oldest() *queue {
	a, b := w.queued.first(), w.queuedQoS0.first()
	if b != nil && (a == nil || b.arrival < a.arrival) {
		return &w.queuedQoS0
	}
	return &w.queued
}

// enqueue keeps a delivery until it may be sent.
func (w *window) enqueue(p queued) {
	w.arrivals++
	p.arrival = w.arrivals
	p.paused = w.pauses > 0
	q := w.queueOf(p.qos)
	q.items = append(q.items, p)
	w.countQueued(&p, +1)
}

// queueOf returns the queue for the deliveries with a QoS.
func (w *window) queueOf(qos byte) *queue {
	if qos == 0 {
		return &w.queuedQoS0
	}
	return &w.queued
}

// countQueued adds a delivery to the totals of the queues, or subtracts it.
func (w *window) countQueued(p *queued, sign int) {
	p.payload.Hold(sign)
	w.sharedBytes += sign * len(p.payload.Bytes())

	switch s := p.subscriber; {
	case s.inInbox():
		w.queuedInbox += sign
		w.durableBytes += sign * p.size()
	case s.usesWindow():
		w.queuedShared += sign
		w.durableBytes += sign * p.size()
	default:
		w.transientBytes += sign * p.size()
	}
}

// dequeue returns the oldest queued delivery if it may be sent.
func (w *window) dequeue() (p queued, ok bool) {
	q := w.oldest()
	first := q.first()
	if first == nil || (first.paused && w.pauses > 0) || w.resending() || (first.qos > 0 && w.inFlight >= w.quota) {
		return queued{}, false
	}
	p = q.remove(0)
	w.countQueued(&p, -1)
	return p, true
}

// overtake lets QoS 0 deliveries pass the QoS 1 and 2 deliveries that wait for a slot. While the window is exhausted,
// it calls send for each queued QoS 0 delivery for which waits returns false. If waits returns true for a delivery, it
// must do so for all later deliveries on the same topic.
func (w *window) overtake(waits func(*queued) bool, send func(*queued)) {
	q := &w.queuedQoS0
	for i := 0; i < min(q.len(), maxPassed) && w.exhausted(); {
		if waits(&q.items[q.head+i]) {
			i++
			continue
		}
		p := q.remove(i)
		w.countQueued(&p, -1)
		send(&p)
	}
}

// dropQueued removes the queued deliveries for which drop returns true.
func (w *window) dropQueued(drop func(*queued) bool) {
	for _, q := range []*queue{&w.queued, &w.queuedQoS0} {
		rest := slices.DeleteFunc(q.items[q.head:], func(p queued) bool {
			if !drop(&p) {
				return false
			}
			w.countQueued(&p, -1)
			return true
		})
		q.items = q.items[:q.head+len(rest)]
	}
}
