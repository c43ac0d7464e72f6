package remote

import (
	"errors"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

var errUnconfirmed = errors.New(
	"the broker does not confirm the messages; it may have a disk or memory alarm, or the link may be dead")

// stallWatch detects a target whose broker has stopped confirming messages. A broker with an alarm keeps the connection
// open and confirms nothing, so no attempt fails. It is safe for concurrent use.
type stallWatch struct {
	traffic *traffic     // of the target's links
	at      atomic.Int64 // of the latest progress in Unix nanoseconds; 0 between two batches
}

// progress notes that a batch has begun, or that a message is confirmed.
func (w *stallWatch) progress() { w.at.Store(time.Now().UnixNano()) }

// idle notes that a batch has ended.
func (w *stallWatch) idle() { w.at.Store(0) }

// waited returns for how long a batch has had no confirm and the broker has taken none of its bytes.
func (w *stallWatch) waited() time.Duration {
	at := w.at.Load()
	if at == 0 {
		return 0
	}
	return since(max(at, w.traffic.sent.Load()))
}

// Stall returns an error if a batch has made no progress for shovel.StuckTime.
func (w *stallWatch) Stall() error {
	if w.waited() >= shovel.StuckTime {
		return errUnconfirmed
	}
	return nil
}
