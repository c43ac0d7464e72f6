package shovel

import (
	"context"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/binaryheader"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// Replay makes a move copy the stored records of a topic, settled or not, and take none. The name of the topic is
// Source.Topic. The shovel has no share group, so it runs in its tenant's home group. It needs cluster version 2.
type Replay struct {
	Kind  kernel.TopicKind `json:"kind"`
	Topic kernel.TopicID   `json:"topic"`
	// UnsettledIn, if it is set, names the share group in which a record must be unsettled to be copied.
	UnsettledIn *string `json:"unsettled_in,omitempty"`
	// SettledIn is the opposite condition. It needs cluster version 3.
	SettledIn *string `json:"settled_in,omitempty"`
	// Ranges has the partitions with records to examine, in ascending order.
	Ranges []ReplayRange `json:"ranges"`
}

// ReplayRange is what a replay examines of one partition.
type ReplayRange struct {
	Partition int32 `json:"partition"`
	Start     int64 `json:"start"`
	End       int64 `json:"end"` // exclusive
	// Complete is where the complete history began. Retention had removed some of the earlier records already.
	Complete int64 `json:"complete"`
}

// PlanReplay returns a replay of the committed records that a topic has now. It leaves out what lies before and after
// the period of the filter. It checks no permissions. Errors: CodeNotFound, CodeUnavailable.
func (s *Service) PlanReplay(ctx context.Context, topic *kernel.Topic, filter predicate.Spec) (*Replay, error) {
	const perPartition = 3
	var queries []datagroup.LogQuery
	for partition := range topic.Partitions {
		first := logQuery(topic, partition, datagroup.LogStart)
		if filter.Since > 0 {
			first.Point, first.Time = datagroup.LogTime, filter.Since
		}
		end := logQuery(topic, partition, datagroup.LogEnd)
		if filter.Until > 0 {
			end.Point, end.Time = datagroup.LogPeriodEnd, filter.Until
		}
		queries = append(queries, completeStartQuery(topic, partition), first, end)
	}

	offsets, err := resolveOffsets(ctx, s.cfg.Groups, s.cfg.View.Revision(), queries...)
	if err != nil {
		return nil, err
	}

	replay := &Replay{Kind: topic.Kind, Topic: topic.ID}
	for partition := range topic.Partitions {
		answers := offsets[perPartition*partition:]
		r := ReplayRange{Partition: partition, Complete: answers[0], Start: answers[1], End: answers[2]}
		if r.Start >= 0 && r.Start < r.End {
			replay.Ranges = append(replay.Ranges, r)
		}
	}
	return replay, nil
}

func logQuery(topic *kernel.Topic, partition int32, point datagroup.LogPoint) datagroup.LogQuery {
	return datagroup.LogQuery{Location: topic.LocationOf(partition), Topic: topic.ID, Index: partition, Point: point, Committed: true}
}

func completeStartQuery(topic *kernel.Topic, partition int32) datagroup.LogQuery {
	query := logQuery(topic, partition, datagroup.LogStart)
	query.Complete = true
	return query
}

// resolveOffsets returns the offset for each query, or the first error.
func resolveOffsets(ctx context.Context, groups *datagroup.Client, revision uint64, queries ...datagroup.LogQuery) ([]int64, error) {
	offsets := make([]int64, len(queries))
	for i, answer := range groups.Offsets(ctx, revision, queries) {
		if answer.Err != nil {
			return nil, answer.Err
		}
		offsets[i] = answer.Offset
	}
	return offsets, nil
}

// authorizeReplay checks the rights that a search of the source needs, because both read settled messages too.
func authorizeReplay(c *topology.Client, spec *Spec) error {
	if err := c.AllowTopic(spec.Replay.Kind, spec.Source.Topic); err != nil || spec.Replay.Kind != kernel.Plain {
		return err
	}
	return c.Allow(kernel.Read, topology.KindTopic, spec.Source.Topic)
}

// CheckReplayTarget returns CodePrecondition for a compacted topic, in which an old copy would replace a newer record.
func CheckReplayTarget(topic *kernel.Topic) error {
	if !topic.Config.Compacts() {
		return nil
	}
	return kernel.Errorf(kernel.CodePrecondition, topology.KindTopic, topic.Name,
		"topic '%s' is compacted, so a replayed message would replace the current value of its key", topic.Name)
}

// replayedCopy returns the record that a replay publishes for v at the time now, in Unix milliseconds. The result does
// not alias v.
func replayedCopy(v *kernel.View, now int64) (*kernel.View, error) {
	r := v.Record()
	r.Timestamp = now
	isOwn := v.IsBrokerEncoded()

	r.Headers = slices.DeleteFunc(r.Headers, func(h kernel.Header) bool { return isLeftOutOfReplay(h.Key) })
	for i := range r.Headers {
		switch h := &r.Headers[i]; {
		case h.Key == kernel.HeaderDedup:
			h.Key = kernel.HeaderOriginalDedup
		case h.Key == kernel.HeaderExpiresAt && isOwn:
			h.Value = restartExpiry(h.Value, v.Timestamp, now)
		case h.Key == kernel.HeaderTable && isOwn:
			h.Value = binaryheader.Edit(h.Value, func(table []byte) []byte {
				return fieldtable.Keep(table, func(name, _ []byte) bool { return !isLeftOutOfReplay(string(name)) })
			})
		}
	}

	mark := func(name, value string) {
		if isOwn {
			setText(&r, name, value)
		} else {
			removeHeaders(&r, name)
			addHeader(&r, name, []byte(value))
		}
	}
	mark(kernel.HeaderReplayed, "true")
	if _, isRepeated := v.Header(kernel.HeaderFirstTimestamp); !isRepeated {
		mark(kernel.HeaderFirstTimestamp, strconv.FormatInt(v.Timestamp, 10))
	}
	return NewView(&r, isOwn)
}

// isLeftOutOfReplay reports whether a header would have a copy retained, scheduled or taken for part of a loop.
func isLeftOutOfReplay(header string) bool {
	switch header {
	case kernel.HeaderRetain, amqpmessage.HeaderRetain, kernel.HeaderDeliveryTime, kernel.HeaderDelay, HeaderPath:
		return true
	}
	return false
}

// restartExpiry returns a kernel.HeaderExpiresAt that is as long after now as value is after published.
func restartExpiry(value []byte, published, now int64) []byte {
	at, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return value
	}
	return strconv.AppendInt(nil, now+max(at-published, 0), 10)
}

// replayToExchange publishes the copy of a replay to m.Exchange, with its record key and its MQTT topic.
func (t *localTarget) replayToExchange(m *Message, token uint64) error {
	from := m.address()
	copyRecord(&t.record, m.View)

	// An MQTT publish goes to amq.topic as it first did.
	if m.ExactTopic != "" || (m.isMQTTPublish() && m.Exchange == kernel.ExchangeTopic && t.spec.Target.Key == nil) {
		return t.publishToTopic(m, from.topic, errNoSubscribers, token)
	}

	if from.topic != "" {
		keepMQTTTopic(&t.record, from.topic)
	}
	setAddress(&t.record, m.Exchange, m.Key, from.ownKey || string(m.View.Key) != m.Key)
	return t.publishToExchange(m, token)
}
