package datagroup

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
)

// A delivery with references may have to wait for this node's replica, and the stream's other consumers must not wait with it.
// Its consumer therefore gets a goroutine, which handles that event and all later ones of the consumer in order, including the
// replies to its calls. The goroutine ends when none is left, and the stream's own goroutine takes over again.

// deferredEvents are the events that wait for the goroutine of one consumer. consumerStream.mu guards them.
type deferredEvents struct {
	events []*deferredEvent
	// hurry ends the goroutine's waits, so that it returns what it cannot deliver at once. It is nil without a goroutine.
	hurry context.CancelFunc
	// skipReplica ends only its waits for the replica.
	skipReplica context.CancelFunc
}

type deferredEvent struct {
	*datagrouppb.ConsumerEvent
	onReply func(*datagrouppb.ConsumerReply) // may be nil
	arrived time.Time
	fetched []kernel.View // the referenced records, if the leader has sent them; only the goroutine uses it
}

// deferEvent queues an event for the consumer's goroutine if it has or needs one, and reports whether it did. The caller holds
// stream.mu.
func (c *remoteConsumer) deferEvent(e *datagrouppb.ConsumerEvent, onReply func(*datagrouppb.ConsumerReply)) bool {
	s, d := c.stream, &c.deferred
	if d.hurry == nil {
		if !hasReferences(e.GetDeliveries()) {
			return false
		}

		ctx, cancel := context.WithCancel(context.Background())
		patient, skipReplica := context.WithCancel(ctx)
		d.hurry, d.skipReplica = cancel, skipReplica
		s.deferring.Go(func() { c.handleDeferred(ctx, patient) })
	}

	d.events = append(d.events, &deferredEvent{ConsumerEvent: e, onReply: onReply, arrived: time.Now()})
	s.deferredBytes += bodyBytes(e)

	// The stream's flow control no longer covers bodies that wait here.
	if bodyBytes(e) > 0 && s.deferredBytes > outboxBytes {
		d.skipReplica()
	}
	return true
}

func bodyBytes(e *datagrouppb.ConsumerEvent) int { return eventSize(e) - entryOverhead }

// handleDeferred is the goroutine of a consumer. hurry ends ctx, and skipReplica ends patient.
func (c *remoteConsumer) handleDeferred(ctx, patient context.Context) {
	s := c.stream
	var decoded decodedDeliveries
	var failed bool
	for {
		e, ok := c.nextDeferred()
		if !ok {
			return
		}

		var err error
		switch {
		case failed: // no later event may overtake the one that was malformed
		case e.onReply != nil:
			e.onReply(e.GetReply())
		case hasReferences(e.GetDeliveries()):
			err = c.deliverReferences(ctx, patient, e)
		default:
			err = c.handle(e.ConsumerEvent, &decoded)
		}

		if err != nil {
			failed = true
			c.close()
			s.cancel()
		}
	}
}

// nextDeferred takes the next event. If there is none, the caller must end.
func (c *remoteConsumer) nextDeferred() (e *deferredEvent, ok bool) {
	s, d := c.stream, &c.deferred
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(d.events) == 0 {
		d.hurry()
		*d = deferredEvents{}
		return nil, false
	}

	e = d.events[0]
	d.events[0] = nil
	d.events = d.events[1:]
	s.deferredBytes -= bodyBytes(e.ConsumerEvent)
	return e, true
}

// awaitDeferred waits until all events of a stream that has ended are handled. The consumers join again only afterwards, so
// the replica gets little time to catch up.
func (s *consumerStream) awaitDeferred() {
	hurry := time.AfterFunc(replicaPatience, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, c := range s.consumers {
			c.deferred.hurryUp()
		}
	})
	defer hurry.Stop()
	s.deferring.Wait()
}

// hurryUp calls hurry if there is a goroutine.
func (d *deferredEvents) hurryUp() {
	if d.hurry != nil {
		d.hurry()
	}
}
