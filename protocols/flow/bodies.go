package flow

import (
	"errors"
	"time"
)

// alarmPatience is how long a connection with deliveries waits for memory during an alarm.
const alarmPatience = 10 * time.Second

// ErrIncompleteLimit means that a connection's incomplete messages exceed Bodies.Limit. Waiting cannot free
// memory that only the same client can release.
var ErrIncompleteLimit = errors.New("incomplete messages on this connection exceed the limit")

// Body is the memory of one message that is being received. The zero value has none.
type Body struct {
	announced int
	allocated int
}

// Announced returns the bytes that the message is expected to have, or 0 before Bodies.Grow.
func (b *Body) Announced() int { return b.announced }

// Allocated returns the bytes that its buffer may have.
func (b *Body) Allocated() int { return b.allocated }

// Bodies is the memory of all messages that a connection is receiving. Its channels or links may interleave
// their frames, so they share Input.Reservation: one that waited for another would never let that one
// finish. It belongs to the reader.
type Bodies struct {
	Gate  *Gate
	Limit int // announced bytes
	total Body
}

// Grow waits until b may use allocated bytes for a message of announced bytes. The connection is not read
// meanwhile, but its interrupts are handled, and Grow returns nil if one of them frees b. After an error,
// which is ErrIncompleteLimit, ErrAcksBlocked or one of Input.Park, b must still be freed.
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
