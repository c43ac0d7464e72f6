package shovel

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/storage/record"
)

// Message is a message on its way from a Source to a Target.
type Message struct {
	// The source sets these. View owns its memory, and is nil only with Invalid or Omit, or in a migration.
	View        *kernel.View
	Topic       string // the queue or topic that it was read from
	Partition   int32
	Partitions  int32 // of Topic, or 0 if it has none
	Offset      int64
	Receipt     any          // what else the source needs to settle it
	Invalid     error        // if set, the message cannot be published anywhere
	Omit        bool         // settle it without publishing it
	Missed      int64        // records before it that the source deleted before the shovel had read them
	Codec       record.Codec // of the batch that it was in
	Records     int          // in a migration: how many records the message stands for
	Redelivered bool         // another broker says that it has delivered the message before
	// Independent says that the message may be settled before earlier ones. It is equal in all messages of a source.
	Independent bool

	// Template describes the topic that a target creates for the message. It is set before Target.Send.
	Template Template

	// Exchange and Key are the destination, which is set before Target.Send. Key is the routing
	// key, the name of the queue or topic, or the MQTT topic name.
	Exchange, Key string
	// MQTTTopic is the topic under which the message was published, if its routing key still stands for one. ExactTopic is
	// that topic if the destination is amq.topic, and Key would reach another topic there. Both are set with Key.
	MQTTTopic, ExactTopic string

	// Err is the outcome of the latest attempt. It is nil once the target has stored the message.
	Err error
	// Stored says that the target has the message, which waits behind another one and is not sent again.
	Stored bool

	// RetryAfter is the pause that the target asks for with a failure. It applies to all messages.
	RetryAfter time.Duration

	// Call is set before Target.Send if the target is a webhook.
	Call *Call
	// Failures is the number of failed attempts that count towards Webhook.MaxAttempts. The target updates it.
	Failures int

	targetDropped uint64 // see Status.TargetDropped; noticed during the attempts that began with this message

	order    int64        // among the messages of the open source
	hangUps  int          // how often the outcome was a HangUp
	heldAt   int64        // deniedMessages.acceptances when hangUps reached maxHangUps
	size     int          // of the View that the source has set
	expires  int64        // see mqttExpiry; 0 if the shovel does not check it
	origin   *Spec        // whose target a redrive sends it to; nil if it returns to a queue
	received *kernel.View // View before the shovel changed it; may be nil
	looped   bool         // omitted because the target has had it
	filtered bool         // omitted, or refused for the otherwise queue, because the definition does not select it
	expired  bool         // omitted because its expiry has passed
	retained bool         // it is from the retained messages, and not from a queue
	settled  bool         // at a source in this cluster
	atSource bool         // a dead letter that is stored at the source's broker
}

// hasFailed reports whether the latest attempt has neither stored, refused nor denied the message.
func (m *Message) hasFailed() bool { return m.Err != nil && !isRefusal(m.Err) && !isDenial(m.Err) }

// sequence returns a name that is shared by the messages which a ConcurrentTarget must get in order. It is empty if m
// need not keep an order.
func (m *Message) sequence() string {
	if m.Call != nil {
		return m.Call.Sequence
	}
	return m.Key
}

// refusal is an outcome for which the message is at fault, and not the target.
type refusal struct{ error }

// Unwrap returns the cause.
func (r refusal) Unwrap() error { return r.error }

// Refusal marks err as the fault of one message: it is unroutable, oversized or invalid. Waiting does
// not help it, and other messages may succeed.
func Refusal(err error) error { return refusal{err} }

func isRefusal(err error) bool {
	_, ok := errors.AsType[refusal](err)
	return ok
}

// denial is an outcome for which a permission at another broker is missing.
type denial struct{ error }

// Denial marks err as another broker's refusal to let the shovel publish to the destination of one message.
// Its other destinations may be permitted.
func Denial(err error) error { return denial{err} }

func isDenial(err error) bool {
	_, ok := err.(denial)
	return ok
}

// hangUp is a failure for which the message or the link may be at fault.
type hangUp struct{ error }

// HangUp marks err as another broker closing a working connection on which only this message was in flight.
func HangUp(err error) error { return hangUp{err} }

// ErrTooManyAttempts is in the refusal of a message that has failed as often as it may. The target may be at fault.
var ErrTooManyAttempts = errors.New("dest-max-attempts")

func hasUsedUpAttempts(m *Message) bool { return errors.Is(m.Err, ErrTooManyAttempts) }

// ErrUnroutable is the outcome of a publish that reached nobody.
var ErrUnroutable = Refusal(errors.New("no queue matches the routing key"))

// ErrPostponed is the outcome of a message that a slow target leaves for the next attempt, so that the
// earlier ones are settled. It is no failure, and the first message of a batch must not have it.
var ErrPostponed = errors.New("the message was postponed")

// NewView encodes a record. With brokerEncoded, its reserved headers are trusted, as in a record that an adapter has
// built. Otherwise it is treated like the record of a Kafka producer. The result does not alias r.
func NewView(r *kernel.Record, brokerEncoded bool) (*kernel.View, error) {
	var b record.Builder
	if brokerEncoded {
		b.SetAttributes(record.AttrBrokerEncoded)
	}
	b.Append(r)
	var it record.Iter
	if err := it.Reset(b.Bytes(), nil); err != nil {
		return nil, err
	}
	if !it.Next() {
		return nil, it.Err()
	}
	return new(*it.View()), nil
}

// PartitionIn returns the message's partition in a topic with n partitions: its own if the source
// has as many, and otherwise the one of its key.
func (m *Message) PartitionIn(n int32) int32 {
	if m.Partitions == n || m.View.Key == nil {
		return m.Partition % n
	}
	return publish.PartitionOf(m.View.Key, n)
}

// reserved returns the value of a header that is trusted only if the broker wrote it. It finds nothing in other
// records.
func reserved(v *kernel.View, name string) ([]byte, bool) {
	if !v.IsBrokerEncoded() {
		return nil, false
	}
	return v.Header(name)
}

// headerOne is the header value for true, and for QoS 1.
var headerOne = []byte("1")

// copyRecord sets r, whose header slice it reuses, to a record that the broker may encode as its
// own. A Kafka producer's headers get a prefix where the broker would trust them. r aliases v.
//
// As if a client had published it, the record's AMQP expiration starts again, and its earlier deaths
// form no cycle. An MQTT expiry interval goes on, as in a bridge.
func copyRecord(r *kernel.Record, v *kernel.View) {
	*r = kernel.Record{Key: v.Key, Value: v.Value, Timestamp: v.Timestamp, Headers: r.Headers[:0]}
	own := v.IsBrokerEncoded()
	it := v.Headers()
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		name := string(key)
		if !own && (strings.HasPrefix(name, kernel.HeaderReserved) || name == kernel.HeaderUserID || kernel.IsDeathHeader(name)) {
			name = kernel.HeaderUser + name
		}
		switch name {
		case headerMigrated: // the copy is new at its target
			continue
		case kernel.HeaderDeath:
			value = EndCycle(value)
		case kernel.HeaderExpiresAt:
			value = RestartTTL(v, value)
		}
		addHeader(r, name, value)
	}

	if !own {
		addHeader(r, kernel.HeaderFromKafka, headerOne)
	}
}

// EndCycle returns the value of kernel.HeaderDeath for a message that is published again. It marks the latest death as
// moved, so that the earlier deaths no longer count towards a dead-letter cycle.
func EndCycle(value []byte) []byte {
	deaths := kernel.ReadDeaths(value)
	if len(deaths) == 0 || deaths[0].Moved {
		return value
	}
	deaths[0].Moved = true
	return kernel.AppendDeaths(nil, deaths)
}

// RestartTTL returns the value of the kernel.HeaderExpiresAt of v for a message that is published again.
// An AMQP expiration starts again, and an MQTT expiry interval goes on.
func RestartTTL(v *kernel.View, value []byte) []byte {
	stated, _ := v.Header(kernel.HeaderTTL)
	ttl, err := strconv.ParseInt(string(stated), 10, 64)
	if err != nil {
		return value
	}
	return strconv.AppendInt(nil, kernel.Millis()+ttl, 10)
}

// KeepResponseTopic prepares an AMQP request to become an MQTT message. It stores the Response Topic that subscribers get
// for its reply_to, because none is derived for an MQTT message.
func KeepResponseTopic(r *kernel.Record) {
	index := func(name string) int {
		return slices.IndexFunc(r.Headers, func(h kernel.Header) bool { return h.Key == name })
	}

	replyTo := index(kernel.HeaderReplyTo)
	if replyTo < 0 || index(kernel.HeaderReplyToTopic) >= 0 {
		return
	}
	if topic, ok := kernel.ResponseTopic(string(r.Headers[replyTo].Value)); ok {
		addHeader(r, kernel.HeaderReplyToTopic, []byte(topic))
	}
}

// setText sets an application header of a record that the broker encodes.
func setText(r *kernel.Record, name, value string) {
	removeHeaders(r, name)
	addHeader(r, name, []byte(value))
	for i := range r.Headers {
		if h := &r.Headers[i]; h.Key == kernel.HeaderTable {
			h.Value = binaryheader.Edit(h.Value, func(table []byte) []byte { return fieldtable.WithText(table, name, value) })
		}
	}
}

func addHeader(r *kernel.Record, name string, value []byte) {
	r.Headers = append(r.Headers, kernel.Header{Key: name, Value: value})
}

func removeHeaders(r *kernel.Record, names ...string) {
	r.Headers = slices.DeleteFunc(r.Headers, func(h kernel.Header) bool { return slices.Contains(names, h.Key) })
}
