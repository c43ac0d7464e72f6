package mqtt

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/protocols/mqtt/wire"
)

// acks are the PUBACKs and PUBRECs a connection owes, in the order of the PUBLISH
// packets. Outcomes come in any order; only the completed head of the line goes
// out.
//
// The reader adds and submits; kernel goroutines complete; both release.
type acks struct {
	// submitted is the newest token whose publish call has returned: before
	// that it is not known whether anybody matched.
	submitted atomic.Uint64

	mu    sync.Mutex
	ring  []ack  // power of two
	head  uint64 // token of the oldest
	next  uint64 // token of the next one
	limit int
	// received are the QoS 2 publishes of this connection that have their PUBREC and
	// not their PUBCOMP: they count against the receive maximum of a version 5
	// client. An older one, which does not know the number, could not go on if they
	// held it up.
	received map[uint16]receipt
	strict   bool
	pending  map[uint16]uint64 // tokens of the QoS 2 publishes that wait for their PUBREC
	echoes   int               // in the line

	waiting bool
	space   chan struct{} // capacity 1
}

type ack struct {
	id   uint16
	pt   byte // PUBACK or PUBREC
	code wire.Code
	done bool
	// lost: no answer may be given, see lost.
	lost     bool
	retained bool
	// resent: with QoS 2 and DUP. An earlier connection may have had it stored.
	resent bool
	// echo: it repeats a QoS 2 publish of this connection, and gets the answer of that, which is
	// echoed. The kernel does not hear of it: at another node the PUBREL could overtake it.
	echo, echoed bool
	first        uint64 // token of that, if it was in the line
}

// receipt is what a PUBREC has said, and whether the PUBREL has come.
type receipt struct {
	code     wire.Code
	released bool
}

// noToken is the token of publishes that nobody waits for.
const noToken = 0

func (a *acks) init(limit int) {
	a.limit = limit
	a.head, a.next = 1, 1
	a.space = make(chan struct{}, 1)
}

// add puts a PUBLISH of QoS 1 or 2 in the line. The token is noToken when that is full.
func (a *acks) add(m *wire.Message) (token uint64, echo bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	e := ack{id: m.ID, pt: wire.Puback, retained: m.Retain}
	if m.QoS == 2 {
		e.first = a.pending[m.ID]
		if r, ok := a.received[m.ID]; ok && r.released && !m.Dup {
			delete(a.received, m.ID) // the client has not waited for PUBCOMP: the kernel says what it is
		} else {
			e.code, e.done = r.code, ok
		}
		e.pt, e.resent, e.echo = wire.Pubrec, m.Dup, e.done || e.first != noToken
	}
	n := int(a.next - a.head)
	if n >= a.limit || a.strict && !e.echo && n-a.echoes+len(a.received) >= a.limit {
		return noToken, false
	}
	if n == len(a.ring) {
		a.grow()
	}
	token = a.next
	a.next++
	*a.at(token) = e
	switch {
	case e.echo:
		if a.echoes++; e.first != noToken {
			a.at(e.first).echoed = true
		}
	case m.QoS == 2:
		if a.pending == nil {
			a.pending, a.received = make(map[uint16]uint64), make(map[uint16]receipt)
		}
		a.pending[m.ID] = token
	}
	return token, e.echo
}

func (a *acks) grow() {
	old := a.ring
	a.ring = make([]ack, max(16, 2*len(old)))
	for t := a.head; t < a.next; t++ {
		*a.at(t) = old[t&uint64(len(old)-1)]
	}
}

func (a *acks) at(token uint64) *ack { return &a.ring[token&uint64(len(a.ring)-1)] }

// complete notes the outcome of a publish. One that was resent is not refused unseen:
// the client would use its identifier anew (4.3.3), and if the kernel has the first under it, the
// next message would be confirmed as its repeat.
func (a *acks) complete(token uint64, err error, lost bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if token < a.head || token >= a.next {
		return
	}
	if e := a.at(token); !e.done {
		if e.done = true; err != nil {
			e.code, e.lost = publishReason(err), lost || e.resent && unseen(err)
		}
	}
}

// reachedNobody marks a publish that nobody gets, before it is answered: nothing is
// stored, so nothing is left to wait for, unless it is retained.
func (a *acks) reachedNobody(token uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if token < a.head || token >= a.next {
		return
	}
	if e := a.at(token); e.code == wire.Success && !e.retained {
		e.code, e.done = wire.NoMatchingSubscribers, true
	}
}

// due returns the oldest PUBACK if it may go out, else nil. The caller holds mu.
func (a *acks) due() *ack {
	if a.head == a.next || a.head > a.submitted.Load() {
		return nil
	}
	if e := a.at(a.head); e.done {
		return e
	}
	return nil
}

// drop takes the oldest one off the line. The caller holds mu.
func (a *acks) drop() {
	if e := a.at(a.head); e.echo {
		a.echoes--
	} else if e.pt == wire.Pubrec {
		a.answered(e)
	}
	a.head++
	if a.waiting {
		a.waiting = false
		a.space <- struct{}{}
	}
}

// answered notes the PUBREC of the oldest one, also for its echoes. The caller holds mu.
func (a *acks) answered(e *ack) {
	if a.pending[e.id] == a.head {
		if delete(a.pending, e.id); e.code < wire.UnspecifiedError {
			a.received[e.id] = receipt{code: e.code}
		}
	}
	for t := a.head + 1; e.echoed && t < a.next; t++ {
		if o := a.at(t); o.first == a.head {
			o.code, o.done = e.code, true
		}
	}
}

// outdated reports whether e is an echo whose publish has had its PUBCOMP: the client could take
// it for the PUBREC of the next one under that identifier. The caller holds mu.
func (a *acks) outdated(e *ack) bool {
	if !e.echo || e.code >= wire.UnspecifiedError {
		return false
	}
	_, open := a.received[e.id]
	return !open
}

// inUse says whether a QoS 2 publish with that identifier waits for its PUBREL.
func (a *acks) inUse(id uint16) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	_, ok := a.received[id]
	return ok
}

// unreleased are the identifiers of QoS 2 publishes that are stored, as far as is known,
// and that the client has not released. Safe for concurrent use.
func (a *acks) unreleased() []uint16 {
	a.mu.Lock()
	defer a.mu.Unlock()
	list := make([]uint16, 0, len(a.received))
	for id := range a.received {
		list = append(list, id)
	}
	for t := a.head; t < a.next; t++ {
		if e := a.at(t); e.pt == wire.Pubrec && !e.echo && e.done && !e.lost && e.code < wire.UnspecifiedError {
			list = append(list, e.id)
		}
	}
	return list
}

// release notes a PUBREL, also of a client that has not waited for its PUBREC.
func (a *acks) release(id uint16) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.pending, id)
	if r, ok := a.received[id]; ok {
		a.received[id] = receipt{r.code, true}
	}
}

// completed ends QoS 2 publishes: they have their PUBCOMP. It returns those of them that
// were of this connection: a node that serves since may not know them.
func (a *acks) completed(ids []uint16) (known []uint16) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, id := range ids {
		if _, ok := a.received[id]; ok {
			known = append(known, id)
			delete(a.received, id)
		}
	}
	return known
}

// wait returns nil once fewer than n PUBACKs are owed.
func (a *acks) wait(ctx context.Context, n int) error {
	for {
		a.mu.Lock()
		owed := int(a.next - a.head)
		a.waiting = owed >= n
		a.mu.Unlock()
		if owed < n {
			return nil
		}
		select {
		case <-a.space:
		case <-ctx.Done():
			a.mu.Lock()
			a.waiting = false
			select {
			case <-a.space:
			default:
			}
			a.mu.Unlock()
			return ctx.Err()
		}
	}
}
