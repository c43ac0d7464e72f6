package objects

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// Limits of a browse request. maxBrowseBytes is soft: the first message always fits.
const (
	defaultBrowseCount = 50
	maxBrowseCount     = 500
	defaultTruncate    = 64 << 10
	maxBrowseBytes     = 8 << 20
)

// describePayload copies up to limit bytes of a payload.
func describePayload(payload []byte, limit int) api.Excerpt {
	info := api.Excerpt{Bytes: len(payload), Truncated: len(payload) > limit}
	n := min(len(payload), limit)
	text := n
	for text < len(payload) && text > max(n-utf8.UTFMax, 0) && !utf8.RuneStart(payload[text]) {
		text-- // do not cut a character in half
	}
	if utf8.Valid(payload[:text]) {
		info.Payload, info.Encoding = string(payload[:text]), "string"
	} else {
		info.Payload, info.Encoding = base64.StdEncoding.EncodeToString(payload[:n]), "base64"
	}
	return info
}

// browsedMemory estimates the bytes that a message holds.
func browsedMemory(m *api.BrowsedMessage) int {
	return messageBytes + len(m.RoutingKey) + len(m.Key) + len(m.MQTTTopic) + len(m.Properties) + len(m.Exact) + len(m.Payload)
}

func browsedPayload(m *api.BrowsedMessage) *string { return &m.Payload }

// browseLimits are the count and truncate parameters.
type browseLimits struct{ count, truncate int }

func parseBrowseLimits(given api.MessageLimits) (l browseLimits, err error) {
	if l.count, err = intParameter("count", given.Count, defaultBrowseCount, 1, maxBrowseCount); err != nil {
		return l, err
	}
	l.truncate, err = intParameter("truncate", given.Truncate, defaultTruncate, 0, kernel.MaxPayload)
	return l, err
}

// intParameter checks the range of a parameter, and returns its value, or fallback if it is absent.
func intParameter(name string, given *int, fallback, least, most int) (int, error) {
	if given == nil {
		return fallback, nil
	}
	if *given < least || *given > most {
		return 0, rest.BadRequest(fmt.Sprintf("%s must be between %d and %d", name, least, most))
	}
	return *given, nil
}

// browsePositions returns the partitions to read and the start position in each.
func browsePositions(req *api.BrowseRequest, partitions int32, count int) (map[int32]kernel.Position, error) {
	positions := map[int32]kernel.Position{}
	if req.Cursor != "" {
		for part := range strings.SplitSeq(req.Cursor, ",") {
			var partition int32
			p := kernel.Position{Kind: kernel.AtOffset}
			if _, err := fmt.Sscanf(part, "%d:%d", &partition, &p.Value); err != nil {
				return nil, rest.BadRequest("cursor must be a list of partition:offset, as returned by a previous request")
			}
			positions[partition] = p
		}
		return positions, nil
	}

	from := kernel.Position{Kind: kernel.AtLast, Value: int64(count)}
	if text := cmp.Or(req.From, "last"); text != "last" {
		var err error
		if from, err = parsePosition(text); err != nil {
			return nil, rest.BadRequest("from must be last, start, end, an offset or an RFC 3339 time")
		}
	}

	only, err := intParameter("partition", req.Partition, -1, 0, int(partitions)-1)
	for p := range partitions {
		if only < 0 || int(p) == only {
			positions[p] = from
		}
	}
	return positions, err
}

// browseMessages reads messages from a log without consuming them. It merges the partitions by timestamp and returns a
// cursor that continues after the last message.
func browseMessages(c *request.HTTPCaller, req *api.BrowseRequest) error {
	addr, err := logAddress(c.Caller, req.LogPath)
	if err != nil {
		return err
	}

	limits, err := parseBrowseLimits(req.MessageLimits)
	if err != nil {
		return err
	}

	return c.WithConn(addr.Tenant, func(conn *broker.Conn) error {
		b, err := c.Status.Browse(conn.Client, addr)
		if err != nil {
			return err
		}

		positions, err := browsePositions(req, b.Partitions(), limits.count)
		if err != nil {
			return err
		}
		if err := c.Reserve(messagesMemory); err != nil {
			return err
		}

		messages, next := []api.BrowsedMessage{}, map[int32]int64{}
		partitions := slices.Sorted(maps.Keys(positions))
		for _, p := range partitions {
			var read, excess []api.BrowsedMessage
			if read, next[p], err = readPartition(c.Caller, b, addr.Topic, p, positions[p], limits); err != nil {
				return err
			}

			// Trimming after each partition bounds memory.
			messages = mergeByTime(messages, read)
			if positions[p].Kind == kernel.AtLast {
				messages = keepNewest(messages, limits.count)
				continue
			}

			messages, excess = keepOldest(messages, limits.count)
			for i := range excess {
				next[excess[i].Partition] = min(next[excess[i].Partition], excess[i].Offset)
			}
		}

		cursor := make([]string, len(partitions))
		for i, p := range partitions {
			cursor[i] = fmt.Sprintf("%d:%d", p, next[p])
		}

		page := api.BrowsedMessages{Cursor: strings.Join(cursor, ",")}
		// Cloning the slice lets the garbage collector free the messages that were trimmed.
		return writeMessages(c, page, slices.Clone(messages), browsedMemory, browsedPayload)
	})
}

// readPartition reads messages within the limits, and returns the offset to continue at.
func readPartition(
	c *request.Caller,
	b *status.Browser,
	topic string,
	partition int32,
	from kernel.Position,
	limits browseLimits,
) (list []api.BrowsedMessage, next int64, err error) {
	bytes := 0
	next, err = b.Read(c.Ctx, partition, from, func(v *kernel.View) bool {
		if len(list) == limits.count || bytes >= maxBrowseBytes {
			return false
		}
		m := describeBrowsed(c, v, topic, partition, limits.truncate)
		list = append(list, m)
		bytes += browsedMemory(&m)
		return true
	})
	if err != nil || len(list) == 0 {
		return nil, next, err
	}
	addStates(c, b, list)
	return list, next, nil
}

// describeBrowsed copies a record, with up to truncate bytes of its payload.
func describeBrowsed(c *request.Caller, v *kernel.View, topic string, partition int32, truncate int) api.BrowsedMessage {
	m := api.BrowsedMessage{
		Partition: partition,
		Offset:    v.Offset,
		Timestamp: v.Timestamp,
		Protocol:  publisherProtocol(v),
		Key:       string(v.Key[:min(len(v.Key), defaultTruncate)]),
		Excerpt:   describePayload(v.Value, truncate),
	}
	m.Exchange, m.RoutingKey, m.Properties = describeRecord(c.Backend, v, topic)
	m.MQTTTopic = predicate.MQTTTopic(v)

	exact := amqpmessage.ExactOf(v, topic)
	exact.Add(amqpmessage.ExactKey, m.Key, string(v.Key))
	if len(exact) > 0 {
		m.Exact, _ = json.Marshal(exact) // it holds only valid JSON and bytes
	}
	return m
}

// addStates sets the states of one or more messages of one partition.
func addStates(c *request.Caller, b *status.Browser, list []api.BrowsedMessage) {
	offsets := make([]int64, len(list))
	for i := range list {
		offsets[i] = list[i].Offset
	}
	for i, state := range b.States(c.Ctx, list[0].Partition, offsets) {
		list[i].State = state
		list[i].Settled = new(state == status.StateSettled)
	}
}

// publisherProtocol infers the protocol over which a message was published.
func publisherProtocol(v *kernel.View) string {
	if _, copied := v.Header(kernel.HeaderFromKafka); copied || !v.IsBrokerEncoded() {
		return "kafka"
	}
	if _, ok := v.Header(kernel.HeaderExchange); ok {
		return "amqp"
	}
	return "mqtt"
}

// mergeByTime merges two lists by timestamp. It keeps the order within each list, even
// if its timestamps are not ascending.
func mergeByTime(a, b []api.BrowsedMessage) []api.BrowsedMessage {
	merged := make([]api.BrowsedMessage, 0, len(a)+len(b))
	for len(a) > 0 && len(b) > 0 {
		if b[0].Timestamp < a[0].Timestamp {
			merged, b = append(merged, b[0]), b[1:]
		} else {
			merged, a = append(merged, a[0]), a[1:]
		}
	}
	return append(append(merged, a...), b...)
}

// keepOldest splits list after count messages or maxBrowseBytes.
func keepOldest(list []api.BrowsedMessage, count int) (kept, excess []api.BrowsedMessage) {
	n := 0
	for bytes := 0; n < min(len(list), count) && bytes < maxBrowseBytes; n++ {
		bytes += browsedMemory(&list[n])
	}
	return list[:n], list[n:]
}

// keepNewest returns the last count messages of list, or fewer if they reach maxBrowseBytes.
func keepNewest(list []api.BrowsedMessage, count int) []api.BrowsedMessage {
	slices.Reverse(list)
	list, _ = keepOldest(list, count)
	slices.Reverse(list)
	return list
}
