package publish

import (
	"slices"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/codec"
)

// Delayed messages wait in an internal topic of their tenant. Each partition is a
// level with a fixed delay, so its messages become due in offset order and only its
// head has to be watched: memory does not depend on the number of messages. A message
// passes through one level per unit of its delay; 90.5 s is 1 min, 30 s and 500 ms.
//
// A level is trimmed once its messages are stored in the next level or in their
// queues. Its start offset is the only progress state, and a crash before the trim
// repeats those messages. See docs/internals/formats/delayed.md.

const (
	// headerDelayed is the first header of a waiting message and holds its delayEnvelope.
	headerDelayed = kernel.HeaderReserved + "delayed"
	// maxDelayLag is how late a message may leave a level and keep its schedule, in
	// milliseconds. Keeping it preserves the order of equal delays. Beyond it, as after
	// downtime, the rest of the delay is planned again so that the lag is not carried on.
	maxDelayLag = 5000
	// A round moves at most delayRoundBytes, reading delayReadBytes at a time.
	delayRoundBytes = 1 << 20
	delayReadBytes  = 32 << 10
	// delayRetry is the pause after a failed append, and delayPoll the longest sleep
	// while messages wait, which bounds the effect of a clock change.
	delayRetry = 100 * time.Millisecond
	delayPoll  = time.Second
	// A due dead letter without a permitted target waits again: for deniedDelay milliseconds at
	// first, doubled up to deniedDoublings times, because each attempt stores it again.
	deniedDelay     = 1000
	deniedDoublings = 8
)

// delayEnvelope is the schedule and address of a waiting message. Times are those
// of kernel.Millis.
type delayEnvelope struct {
	leave    int64 // when it leaves its current level
	due      int64
	exchange string
	created  uint64   // kernel.Exchange.Created
	keys     []string // routing keys; at least one
	ttl      int64    // milliseconds from due; negative if there is none
	// The publisher's auth.Subject, whose permissions decide where the message may cross to MQTT.
	user, client string
	unrestricted bool
	deadLetter   bool
	authors      []string // topology.Sender.Authors
	// denied counts how often permissions left the dead letter without a target.
	denied uint64
	// logged names the topics of the exchange logs that the message reached before it was held.
	logged []string
}

func (e *delayEnvelope) appendTo(b []byte) []byte {
	b = codec.AppendInt(codec.AppendInt(codec.AppendInt(b, e.leave), e.due), e.ttl)
	b = codec.AppendFlags(codec.AppendString(codec.AppendString(b, e.user), e.client), e.unrestricted, e.deadLetter)
	b = codec.AppendUint(codec.AppendUint(b, e.denied), e.created)
	b = codec.AppendUint(codec.AppendString(b, e.exchange), uint64(len(e.keys)))
	for _, key := range e.keys {
		b = codec.AppendString(b, key)
	}
	b = codec.AppendUint(b, uint64(len(e.authors)))
	for _, author := range e.authors {
		b = codec.AppendString(b, author)
	}
	b = codec.AppendUint(b, uint64(len(e.logged)))
	for _, topic := range e.logged {
		b = codec.AppendString(b, topic)
	}
	return b
}

func readDelayEnvelope(v *kernel.View) (e delayEnvelope, ok bool) {
	headers := v.Headers()
	name, value, _ := headers.Next()
	r := codec.Reader{B: value}
	e.leave = r.Int()
	e.due = r.Int()
	e.ttl = r.Int()
	e.user = r.String()
	e.client = r.String()
	r.Flags(&e.unrestricted, &e.deadLetter)
	e.denied = r.Uint()
	e.created = r.Uint()
	e.exchange = r.String()
	for range r.Count() {
		e.keys = append(e.keys, r.String())
	}
	for range r.Count() {
		e.authors = append(e.authors, r.String())
	}
	for range r.Count() {
		e.logged = append(e.logged, r.String())
	}
	return e, string(name) == headerDelayed && r.Done() == nil && len(e.keys) > 0
}

func (e *delayEnvelope) setSender(from topology.Sender) {
	e.user, e.client, e.unrestricted = from.Rights.Subject()
	if from.DeadLetter {
		e.user = from.Declarer
	}
	e.deadLetter = from.DeadLetter
	e.authors = from.Authors
}

// enter schedules the message's next level, counted from the given time, and returns
// it. The last level is rounded up, so a message is never early.
func (e *delayEnvelope) enter(from int64) (level int) {
	level, exact := slices.BinarySearch(routing.DelayLevels, e.due-from)
	if !exact && level > 0 {
		level--
	}
	e.leave = from + routing.DelayLevels[level]
	return level
}

// holdBack returns an append for each delayed exchange that holds back a message.
// Their records alias r.
func (s *Service) holdBack(table *routing.Table, m *routing.Match, r *kernel.Record, key string, more []string) (targets []target) {
	topic, ok := table.Topic(kernel.Delay, routing.DelayTopic)
	if !ok { // it is created with the first delayed exchange, and deleted only with the tenant
		return nil
	}
	now := kernel.Millis() + 1 // rounded up
	e := delayEnvelope{due: now + m.Delay, keys: append([]string{key}, more...), ttl: -1}
	level := e.enter(now)
	for _, l := range m.Logs {
		e.logged = append(e.logged, l.Topic)
	}

	headers := make([]kernel.Header, 1, 1+len(r.Headers))
	for _, h := range r.Headers {
		switch h.Key {
		case kernel.HeaderDelay: // negated, as in RabbitMQ, so that it is not delayed again
			h.Value = strconv.AppendInt(nil, -m.Delay, 10)
		case kernel.HeaderTable:
			h.Value = fieldtable.WithInteger(h.Value, kernel.HeaderDelay, -m.Delay)
		case kernel.HeaderExpiresAt: // the TTL starts when the message reaches its queue
			at, _ := strconv.ParseInt(string(h.Value), 10, 64)
			e.ttl = max(at-now, 0)
			continue
		}
		headers = append(headers, h)
	}
	for i, exchange := range m.Delayed {
		if i > 0 {
			headers = slices.Clone(headers)
		}
		x, _, _ := table.Exchange(exchange)
		e.exchange = exchange
		e.created = x.Created
		e.setSender(m.DelayedSenders[i].(topology.Sender))
		headers[0] = kernel.Header{Key: headerDelayed, Value: e.appendTo(nil)}
		targets = append(targets, s.levelTarget(topic, level, &kernel.Record{Key: r.Key, Value: r.Value, Timestamp: r.Timestamp, Headers: headers}))
	}
	return targets
}

// levelTarget returns the append of r to a level.
func (s *Service) levelTarget(topic *routing.Topic, level int, r *kernel.Record) target {
	cached, ok := s.delayTargets.Load(topic.ID)
	if !ok {
		levels := make([]target, topic.Partitions)
		for i := range levels {
			levels[i] = s.newTarget(topic.Location, topic.Created, datagroup.Partition{Topic: topic.ID, Index: int32(i)})
		}
		cached, _ = s.delayTargets.LoadOrStore(topic.ID, levels)
	}
	to := cached.([]target)[level]
	to.record = r
	return to
}
