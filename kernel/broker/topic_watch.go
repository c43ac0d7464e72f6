package broker

import (
	"context"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// The bounds of what a TopicWatch holds between two calls of Take.
const (
	maxWatchedTopics = 1000
	maxWatchedName   = 512 // bytes
	maxWatchedValue  = 256 // bytes

	// topicWatchBytes is the memory of a full TopicWatch.
	topicWatchBytes = maxWatchedTopics * (maxWatchedName + maxWatchedValue + 128)
)

// TopicActivity is what was published to an MQTT topic between two calls of TopicWatch.Take.
type TopicActivity struct {
	Messages int64
	Value    []byte // the start of the last payload
	Size     int    // of the last payload
}

// TopicWatch keeps a count and the last value of each MQTT topic that matches a filter. It is no
// destination: it changes no outcome or counter of a publish, and never makes a publisher wait. It is safe
// for concurrent use.
type TopicWatch struct {
	conn   *Conn
	filter string
	sub    *transient.Subscription

	mu      sync.Mutex
	check   topology.ReadCheck
	topics  map[string]*TopicActivity
	omitted int64
}

// WatchTopics subscribes to an MQTT topic filter with the connection's permissions. The caller must close
// the result. Errors: CodeInvalidName, CodeAccessRefused, CodeLimit.
func (c *Conn) WatchTopics(ctx context.Context, filter string) (*TopicWatch, error) {
	if err := kernel.CheckFilter(filter); err != nil {
		return nil, err
	}
	if len(filter) > maxWatchedName || kernel.IsShare(filter) {
		return nil, kernel.Errorf(kernel.CodeInvalidName, "filter", "", "the filter must have at most %d bytes, and must not be shared", maxWatchedName)
	}
	if err := c.AllowPrivateSubscription(kernel.Filter, filter); err != nil {
		return nil, err
	}
	if err := c.Tenant().Account().Charge(account.Subscriptions, topicWatchBytes); err != nil {
		return nil, err
	}

	w := &TopicWatch{conn: c, filter: filter, topics: map[string]*TopicActivity{}}
	w.sub = c.b.Transient.Subscribe(c.Client, transient.Spec{Filter: filter, To: w, Watch: true})
	_ = c.b.Transient.Sync(ctx) // a slow node learns the filter later
	return w, nil
}

// Close ends the subscription. Call it once.
func (w *TopicWatch) Close() {
	w.conn.b.Transient.Unsubscribe(w.sub)
	w.conn.Tenant().Account().Add(account.Subscriptions, -topicWatchBytes)
}

// Take returns the activity since the last call by topic, and the number of messages that the bounds have
// left out of it. The error is CodeAccessRefused once the user has lost the permission.
func (w *TopicWatch) Take() (topics map[string]*TopicActivity, omitted int64, err error) {
	w.mu.Lock()
	topics, omitted = w.topics, w.omitted
	w.topics, w.omitted = map[string]*TopicActivity{}, 0
	w.mu.Unlock()

	if err := w.conn.AllowPrivateSubscription(kernel.Filter, w.filter); err != nil {
		return nil, 0, err
	}
	return topics, omitted, nil
}

// Offer implements kernel.TransientSubscriber.
func (w *TopicWatch) Offer(m *kernel.TransientMessage, _ uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	if !w.conn.MayReceive(&w.check, w.filter, m.Name) {
		return true
	}
	a := w.topics[m.Name]
	if a == nil {
		if len(w.topics) == maxWatchedTopics || len(m.Name) > maxWatchedName {
			w.omitted++
			return true
		}
		a = &TopicActivity{}
		w.topics[strings.Clone(m.Name)] = a
	}

	a.Messages++
	a.Size = len(m.Record.Value)
	a.Value = append(a.Value[:0], m.Record.Value[:min(a.Size, maxWatchedValue)]...)
	return true
}

// Writable implements kernel.TransientSubscriber. Offer never refuses a message.
func (w *TopicWatch) Writable() <-chan struct{} {
	ready := make(chan struct{})
	close(ready)
	return ready
}

// Overflow implements kernel.TransientSubscriber. A subscription with QoS 0 may miss messages.
func (w *TopicWatch) Overflow() {}
