package broker

import (
	"context"
	"slices"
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

	// A watch of one topic uses that memory for up to maxWholeValues messages.
	maxWholeValue  = 256 << 10 // bytes
	maxWholeValues = 100
)

// TopicActivity is what was published to an MQTT topic between two calls of TopicWatch.Take.
type TopicActivity struct {
	Messages int64
	Value    []byte // the start of the last payload
	Size     int    // of the last payload
	// Earlier holds some of the payloads before the last one, oldest first. Only WatchTopic sets it.
	Earlier [][]byte
	// ContentType and ContentEncoding are those of the last message. Only WatchTopic sets them.
	ContentType, ContentEncoding string

	earlierBytes int
}

// describeContent sets the content type and encoding from the headers of a message.
func (a *TopicActivity) describeContent(headers []kernel.Header) {
	a.ContentType, a.ContentEncoding = "", ""
	for _, h := range headers {
		switch h.Key {
		case kernel.HeaderContentType:
			a.ContentType = string(h.Value[:min(len(h.Value), maxWatchedName)])
		case kernel.HeaderContentEncoding:
			a.ContentEncoding = string(h.Value[:min(len(h.Value), maxWatchedName)])
		}
	}
}

// keepLast moves the last payload to Earlier, if there is one, and if it is whole and fits.
func (a *TopicActivity) keepLast() {
	fits := len(a.Earlier) < maxWholeValues-1 && a.earlierBytes+a.Size <= maxWholeValue
	if a.Messages > 0 && fits {
		a.Earlier = append(a.Earlier, slices.Clone(a.Value))
		a.earlierBytes += a.Size
	}
}

// TopicWatch keeps a count and the last value of each MQTT topic that matches a filter. It only observes: it changes no
// outcome or counter of a publish, and never makes a publisher wait. It is safe for concurrent use.
type TopicWatch struct {
	conn   *Conn
	filter string
	whole  bool // see WatchTopic
	sub    *transient.Subscription

	mu      sync.Mutex
	check   topology.ReadCheck
	topics  map[string]*TopicActivity
	omitted int64
}

// WatchTopics subscribes to an MQTT topic filter with the connection's permissions. The caller must close
// the result. Errors: CodeInvalidName, CodeAccessRefused, CodeLimit.
func (c *Conn) WatchTopics(ctx context.Context, filter string) (*TopicWatch, error) {
	return c.watchTopics(ctx, filter, false)
}

// WatchTopic watches a single topic. Unlike WatchTopics, it keeps whole payloads, including some before the last.
func (c *Conn) WatchTopic(ctx context.Context, topic string) (*TopicWatch, error) {
	if kernel.HasWildcard(topic) {
		return nil, kernel.Errorf(kernel.CodeInvalidName, "topic", "", "the topic must have no wildcard")
	}
	return c.watchTopics(ctx, topic, true)
}

func (c *Conn) watchTopics(ctx context.Context, filter string, whole bool) (*TopicWatch, error) {
	if err := kernel.CheckFilter(filter); err != nil {
		return nil, err
	}
	if len(filter) > maxWatchedName || kernel.IsShare(filter) {
		return nil, kernel.Errorf(kernel.CodeInvalidName, "filter", "",
			"the filter must have at most %d bytes, and must not be shared", maxWatchedName)
	}
	if err := c.AllowPrivateSubscription(kernel.Filter, filter); err != nil {
		return nil, err
	}
	if err := c.Tenant().Account().Charge(account.Subscriptions, topicWatchBytes); err != nil {
		return nil, err
	}

	w := &TopicWatch{conn: c, filter: filter, whole: whole, topics: map[string]*TopicActivity{}}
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

	limit := maxWatchedValue
	if w.whole {
		limit = maxWholeValue
		a.keepLast()
		a.describeContent(m.Record.Headers)
	}

	a.Messages++
	a.Size = len(m.Record.Value)
	a.Value = append(a.Value[:0], m.Record.Value[:min(a.Size, limit)]...)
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
