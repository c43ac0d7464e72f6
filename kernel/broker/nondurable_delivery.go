package broker

import (
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/storage/record"
)

// feed hands a message to live subscribers, on the publisher's goroutine. At a full
// buffer an at-most-once delivery is discarded. For any other the publisher waits
// briefly (see pauses), and a subscriber that is still full is disconnected.
func (c *Conn) feed(list []*route.Subscription, m *kernel.TransientMessage) {
	for _, l := range list {
		if l.Feed.Offer(m, l.Handle) {
			continue
		}
		reliable := mustDeliver(l, m)
		if !reliable || l.Feed.Overflowed() || !c.feedFull(l, m) {
			l.Feed.Drop(m, reliable)
		}
	}
}

// mustDeliver reports whether both subscriber and publisher asked for reliable delivery.
func mustDeliver(l *route.Subscription, m *kernel.TransientMessage) bool {
	return l.QoS > 0 && !atMostOnce(m.Record)
}

// feedFull waits for buffer space and delivers the message. It reports false if the wait
// budget or the attempts run out.
func (c *Conn) feedFull(l *route.Subscription, m *kernel.TransientMessage) bool {
	begin := time.Now()
	left := c.stalls.left(begin)
	if left < freeWait {
		return false
	}
	limit := time.NewTimer(left)
	defer limit.Stop()
	for range maxOfferAttempts {
		select {
		case <-l.Feed.To.Writable():
			if !l.Feed.Offer(m, l.Handle) {
				continue
			}
			if now := time.Now(); now.Sub(begin) > freeWait {
				c.stalls.spend(now.Sub(begin), now)
			}
			return true
		case now := <-limit.C:
			c.stalls.spend(left, now)
			return false
		case <-c.stop:
			return false
		}
	}
	return false
}

// maxOfferAttempts bounds retries when a subscriber signals space but still refuses the
// message.
const maxOfferAttempts = 100

// stallTracker holds a publisher's remaining stallBudget, which refills over
// stallRefill. The zero value is a full budget. It is safe for concurrent use.
type stallTracker struct {
	mu    sync.Mutex
	spent time.Duration
	at    time.Time // when spent was last updated
}

// left returns the remaining budget.
func (p *stallTracker) left(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.spent = max(0, p.spent-now.Sub(p.at)/(stallRefill/stallBudget))
	p.at = now
	return stallBudget - p.spent
}

// spend deducts a wait that ended now. The budget does not refill during a wait.
func (p *stallTracker) spend(d time.Duration, now time.Time) {
	p.mu.Lock()
	p.spent, p.at = p.spent+d, now
	p.mu.Unlock()
}

// atMostOnce reports whether a message was published with the lowest delivery
// guarantee.
func atMostOnce(r *kernel.Record) bool {
	for i := range r.Headers {
		if r.Headers[i].Key == kernel.HeaderQoS {
			return string(r.Headers[i].Value) == "0"
		}
	}
	return false
}

// decompressor decodes Kafka batches for non-durable subscribers.
var decompressor = &record.Decompressor{}

// feedBatch hands the records of a batch to the live subscriptions to its
// topic.
func (c *Conn) feedBatch(list []*route.Subscription, name string, batch []byte) {
	var it record.Iter
	if err := it.Reset(batch, decompressor); err != nil {
		c.b.node.Discards.Add(kernel.DiscardCorrupt, int64(record.Count(batch)), kernel.DiscardSource{Tenant: c.tenant.name, Topic: name, Err: err})
		return
	}
	for it.Next() {
		if it.View().IsControl() {
			continue
		}
		r := it.View().Record()
		// Subscribers trust the reserved headers of a Record, which a producer could forge.
		r.Headers = slices.DeleteFunc(r.Headers, func(h kernel.Header) bool { return strings.HasPrefix(h.Key, kernel.HeaderReserved) })
		m := kernel.TransientMessage{Name: name, Record: &r, Origin: c.id}
		c.feed(list, &m)
	}
}
