package flow

import (
	"errors"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// alarmPatience is how long Bodies.Grow waits for memory during an alarm that the client's acks could clear. The acks
// cannot be read during that wait, so Grow then gives up with ErrAcksBlocked.
const alarmPatience = 10 * time.Second

// maxIncomplete is the highest Bodies.Limit, in bytes.
const maxIncomplete = 512 << 20

// ErrIncompleteLimit means that a connection's incomplete messages exceed Bodies.Limit. Waiting cannot free
// memory that only the same client can release.
var ErrIncompleteLimit = errors.New("incomplete messages on this connection exceed the limit")

// Body tracks the memory reserved for one message that is being received. The zero value has no memory.
type Body struct {
	announced int
	allocated int
}

// Announced returns the bytes that the message is expected to have, or 0 before Bodies.Grow.
func (b *Body) Announced() int { return b.announced }

// Allocated returns the bytes reserved so far for the message's buffer.
func (b *Body) Allocated() int { return b.allocated }

// Bodies tracks the memory of all messages that a connection is receiving. The connection's channels or links may
// interleave the frames of several messages, so all messages share one Input.Reservation. With separate reservations,
// waiting for the memory of one message would stop the reader, and the message that holds the memory could never
// complete. Only the connection's reader goroutine may use Bodies.
type Bodies struct {
	Gate  *Gate
	Limit int // announced bytes
	total Body
}

// NewBodies returns the Bodies of a connection whose messages have at most maxMessage bytes.
func NewBodies(gate *Gate, in *account.Input, maxMessage int) Bodies {
	return Bodies{Gate: gate, Limit: max(min(in.Size(), maxIncomplete), 2*maxMessage)}
}

// Grow waits until b may use allocated bytes for a message of announced bytes. The connection is not read meanwhile,
// but its interrupts are handled, and Grow returns nil if an interrupt frees b. The error is ErrIncompleteLimit,
// ErrAcksBlocked or an error of Input.Park. The caller must free b even after an error.
func (all *Bodies) Grow(b *Body, announced, allocated int) error {
	all.resize(b, Body{announced, allocated})
	if all.total.announced > all.Limit {
		return ErrIncompleteLimit
	}

	gate := all.Gate
	reservation := gate.Input.Reservation
	outsideAlarm := time.Now()
	for b.allocated > 0 && !reservation.Allocate(all.total.announced, all.total.allocated) {
		if err := gate.park(reservation.Ready()); err != nil {
			return err
		}

		if !gate.acksMayClearAlarm() {
			outsideAlarm = time.Now()
		} else if time.Since(outsideAlarm) >= alarmPatience {
			gate.IgnoreFailures()
			return ErrAcksBlocked
		}
	}
	return nil
}

// Free releases the memory of b, if it has any.
func (all *Bodies) Free(b *Body) {
	if b.allocated == 0 {
		return
	}

	all.resize(b, Body{})
	if reservation := all.Gate.Input.Reservation; all.total.announced == 0 {
		reservation.Release()
	} else {
		reservation.Allocate(all.total.announced, all.total.allocated)
	}
}

func (all *Bodies) resize(b *Body, to Body) {
	all.total.announced += to.announced - b.announced
	all.total.allocated += to.allocated - b.allocated
	*b = to
}
