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
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// The bounds of what a TopicWatch holds between two calls of Take.
const (
	maxWatchedTopics = 1000
	maxWatchedName   = 512 // bytes
	maxWatchedValue  = 256 // bytes
	maxWatchedType   = 128 // bytes of the content type, and of the content encoding

	// topicWatchBytes is the memory of a full TopicWatch.
	topicWatchBytes = maxWatchedTopics * (maxWatchedName + maxWatchedValue + 2*maxWatchedType + 128)

	// A watch of one topic uses that memory for up to maxWholeValues messages. WatchOptions.Whole adds maxWholeValue.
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
	// Retain, ContentType and ContentEncoding are those of the last message.
	Retain                       bool
	ContentType, ContentEncoding string

	earlierBytes int
}

// describeContent sets the retain flag, and up to limit bytes of the content type and encoding, from a message.
func (a *TopicActivity) describeContent(headers []kernel.Header, limit int) {
	a.Retain, a.ContentType, a.ContentEncoding = false, "", ""
	for _, h := range headers {
		switch { // a device may spell its user properties as HTTP does
		case h.Key == kernel.HeaderRetain:
			a.Retain = true
		case strings.EqualFold(h.Key, kernel.HeaderContentType):
			a.ContentType = string(h.Value[:min(len(h.Value), limit)])
		case strings.EqualFold(h.Key, kernel.HeaderContentEncoding):
			a.ContentEncoding = string(h.Value[:min(len(h.Value), limit)])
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
	conn    *Conn
	filter  string
	whole   bool // see WatchTopic
	options WatchOptions
	sub     *transient.Subscription
	filling chan struct{} // see Filling

	mu         sync.Mutex
	check      topology.ReadCheck
	topics     map[string]*TopicActivity
	omitted    int64
	wholeBytes int // of the payloads in topics that WatchOptions.Whole has selected
}

// WatchOptions adjust a watch of a filter. The functions may be nil. They must not block or keep their argument.
type WatchOptions struct {
	// Select reports whether the watch includes a topic.
	Select func(topic string) bool
	// Whole reports whether the watch keeps the whole payload of a topic, as far as 256 KiB for each Take allow.
	Whole func(topic string) bool
}

// memory returns the bytes that a full watch holds.
func (o WatchOptions) memory() int64 {
	if o.Whole != nil {
		return topicWatchBytes + maxWholeValue
	}
	return topicWatchBytes
}

// WatchTopics subscribes to an MQTT topic filter with the connection's permissions. The caller must close
// the result. Errors: CodeInvalidName, CodeAccessRefused, CodeLimit.
func (c *Conn) WatchTopics(ctx context.Context, filter string, options WatchOptions) (*TopicWatch, error) {
	return c.watchTopics(ctx, filter, false, options)
}

// WatchTopic watches a single topic. Unlike WatchTopics, it keeps whole payloads, including some before the last.
func (c *Conn) WatchTopic(ctx context.Context, topic string) (*TopicWatch, error) {
	if kernel.HasWildcard(topic) {
		return nil, kernel.Errorf(kernel.CodeInvalidName, "topic", "", "the topic must have no wildcard")
	}
	return c.watchTopics(ctx, topic, true, WatchOptions{})
}

func (c *Conn) watchTopics(ctx context.Context, filter string, whole bool, options WatchOptions) (*TopicWatch, error) {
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
	if err := c.Tenant().Account().Charge(account.Subscriptions, options.memory()); err != nil {
		return nil, err
	}

	w := &TopicWatch{
		conn:    c,
		filter:  filter,
		whole:   whole,
		options: options,
		filling: make(chan struct{}, 1),
		topics:  map[string]*TopicActivity{},
	}
	w.sub = c.b.Transient.Subscribe(c.Client, transient.Spec{Filter: filter, To: w, Watch: true})
	_ = c.b.Transient.Sync(ctx) // a slow node learns the filter later
	return w, nil
}

// Close ends the subscription. Call it once.
func (w *TopicWatch) Close() {
	w.conn.b.Transient.Unsubscribe(w.sub)
	w.conn.Tenant().Account().Add(account.Subscriptions, -w.options.memory())
}

// Filling receives a value when the watch is half full. A Take then makes room before messages are left out.
func (w *TopicWatch) Filling() <-chan struct{} { return w.filling }

// Take returns the activity since the last call by topic, and the number of messages that the bounds have
// left out of it. The error is CodeAccessRefused once the user has lost the permission.
func (w *TopicWatch) Take() (topics map[string]*TopicActivity, omitted int64, err error) {
	w.mu.Lock()
	topics, omitted = w.topics, w.omitted
	w.topics, w.omitted, w.wholeBytes = map[string]*TopicActivity{}, 0, 0
	w.mu.Unlock()

	if err := w.conn.AllowPrivateSubscription(kernel.Filter, w.filter); err != nil {
		return nil, 0, err
	}
	return topics, omitted, nil
}

// Offer implements kernel.TransientSubscriber.
func (w *TopicWatch) Offer(m *kernel.TransientMessage, _ uint64) bool {
	if w.options.Select != nil && !w.options.Select(m.Name) {
		return true
	}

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
		if len(w.topics) == maxWatchedTopics/2 {
			wakeup.Signal(w.filling)
		}
	}

	limit, typeLimit := maxWatchedValue, maxWatchedType
	switch size := len(m.Record.Value); {
	case w.whole:
		limit, typeLimit = maxWholeValue, maxWatchedName
		a.keepLast()
	case w.options.Whole != nil && w.wholeBytes+size <= maxWholeValue && w.options.Whole(m.Name):
		limit = size
		w.wholeBytes += size
	}
	a.describeContent(m.Record.Headers, typeLimit)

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
