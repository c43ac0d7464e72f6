package store

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
)

// repeatedDelivery is the delivery count from which a delivery counts as a retry. A second delivery follows each
// restart of a consumer, also in a healthy group.
const repeatedDelivery = 3

// These values of Retries.Deliveries have a special meaning and are not counts.
const (
	rejected = 0
	resent   = -1 // a resumed MQTT session has read the record to send it again
)

// Retries describes the repeated deliveries and the rejections of a share group since a consumer last accepted
// a record.
type Retries struct {
	attempts.Series
	// Record is the latest of those records, and Deliveries its delivery count. Deliveries is 0 for a rejection,
	// and -1 for a record that a resumed MQTT session has sent again.
	Record     kernel.RecordID
	Deliveries int32
}

// retryStat holds the Retries of a share group. Only the shard changes it.
type retryStat struct {
	active bool                           // the series has an attempt; only the shard reads this
	state  atomic.Pointer[guardedRetries] // nil before the first attempt, so that a healthy group stays small
}

type guardedRetries struct {
	sync.Mutex
	Retries
}

// add records a failed attempt.
func (st *retryStat) add(record kernel.RecordID, deliveries int32) {
	r := st.state.Load()
	if r == nil {
		r = new(guardedRetries)
		st.state.Store(r)
	}
	st.active = true

	r.Lock()
	defer r.Unlock()
	r.Add(time.Now())
	r.Record = record
	r.Deliveries = deliveries
}

// reset ends the series.
func (st *retryStat) reset() {
	if !st.active {
		return
	}
	st.active = false

	r := st.state.Load()
	r.Lock()
	defer r.Unlock()
	r.Retries = Retries{}
}

// futile returns a copy of the Retries if attempts.Series.IsFutile is true for them, and otherwise nil. It is safe for
// concurrent use.
func (st *retryStat) futile() *Retries {
	r := st.state.Load()
	if r == nil {
		return nil
	}

	r.Lock()
	defer r.Unlock()
	if !r.IsFutile(time.Now()) {
		return nil
	}
	return new(r.Retries)
}

// countRetry adds the first repeated delivery of a batch, if there is one, to the consumer's share group.
func (c *Consumer) countRetry(batch []kernel.Delivery) {
	if c.browsing {
		return
	}
	for i := range batch {
		if d := &batch[i]; d.Acquired >= repeatedDelivery {
			c.share.stat.retries.add(kernel.RecordID{Partition: d.Partition, Offset: d.Offset}, d.Acquired)
			return
		}
	}
}

// countOutcome updates the retry statistics after an ack that has changed records. Only an accept ends a series of
// retries. A rejection counts as a failed attempt, because a queue whose dead letters come back after a delay can reject
// the same message forever.
func (c *Consumer) countOutcome(a *kernel.Ack) {
	c.hasSettled = true
	switch {
	case a.Outcome == kernel.Accept:
		c.share.stat.retries.reset()
	case a.Outcome == kernel.Reject && !c.browsing:
		c.share.stat.retries.add(kernel.RecordID{Partition: a.Partition, Offset: a.Last}, rejected)
	}
}
