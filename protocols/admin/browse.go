package admin

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
)

// Limits of a browse request. maxBrowseBytes is soft: the first message always fits.
const (
	defaultBrowseCount = 50
	maxBrowseCount     = 500
	defaultTruncate    = 64 << 10
	maxBrowseBytes     = 8 << 20
)

// payloadInfo is a possibly truncated payload.
type payloadInfo struct {
	Bytes     int    `json:"payload_bytes"`    // before truncation
	Payload   string `json:"-"`                // see writeMessages
	Encoding  string `json:"payload_encoding"` // "string", or "base64" if it is not UTF-8
	Truncated bool   `json:"truncated"`
}

func (p payloadInfo) payloadText() string { return p.Payload }

// describePayload copies up to limit bytes of a payload.
func describePayload(payload []byte, limit int) payloadInfo {
	info := payloadInfo{Bytes: len(payload), Truncated: len(payload) > limit}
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

// browsedMessage is a message that was read without consuming it.
type browsedMessage struct {
	Partition  int32           `json:"partition"`
	Offset     int64           `json:"offset"`
	Timestamp  int64           `json:"timestamp"` // Unix milliseconds
	Protocol   string          `json:"protocol"`  // of the publisher; HTTP publishes count as AMQP
	Exchange   string          `json:"exchange"`
	RoutingKey string          `json:"routing_key"`
	Key        string          `json:"key"` // Kafka record key, up to 64 KiB; invalid UTF-8 is replaced
	Properties json.RawMessage `json:"properties"`
	// State is ready, delayed, unacked or settled: acknowledged, rejected, expired or purged.
	// State and Settled are absent for a topic that is not a queue.
	State   string `json:"state,omitempty"`
	Settled *bool  `json:"settled,omitempty"`
	payloadInfo
}

func (m browsedMessage) memory() int {
	return messageBytes + len(m.RoutingKey) + len(m.Key) + len(m.Properties) + len(m.Payload)
}

// browseLimits are the count and truncate parameters.
type browseLimits struct{ count, truncate int }

func parseBrowseLimits(q url.Values) (l browseLimits, err error) {
	if l.count, err = intParameter(q, "count", defaultBrowseCount, 1, maxBrowseCount); err != nil {
		return l, err
	}
	l.truncate, err = intParameter(q, "truncate", defaultTruncate, 0, maxBrowseBytes)
	return l, err
}

// intParameter returns an integer query parameter, or fallback if it is absent.
func intParameter(q url.Values, name string, fallback, least, most int) (int, error) {
	if !q.Has(name) {
		return fallback, nil
	}
	n, err := strconv.Atoi(q.Get(name))
	if err != nil || n < least || n > most {
		return 0, badRequest(fmt.Sprintf("%s must be an integer between %d and %d", name, least, most))
	}
	return n, nil
}

// browsePositions returns the partitions to read and the start position in each.
func browsePositions(q url.Values, partitions int32, count int) (map[int32]kernel.Position, error) {
	positions := map[int32]kernel.Position{}
	if cursor := q.Get("cursor"); cursor != "" {
		for part := range strings.SplitSeq(cursor, ",") {
			var partition int32
			p := kernel.Position{Kind: kernel.AtOffset}
			if _, err := fmt.Sscanf(part, "%d:%d", &partition, &p.Value); err != nil {
				return nil, badRequest("cursor must be a list of partition:offset, as returned by a previous request")
			}
			positions[partition] = p
		}
		return positions, nil
	}

	from := kernel.Position{Kind: kernel.AtLast, Value: int64(count)}
	if text := cmp.Or(q.Get("from"), "last"); text != "last" {
		var err error
		if from, err = (&rewindBody{To: textOrNumber(text)}).position(); err != nil {
			return nil, badRequest("from must be last, start, end, an offset or an RFC 3339 time")
		}
	}

	only, err := intParameter(q, "partition", -1, 0, int(partitions)-1)
	for p := range partitions {
		if only < 0 || int(p) == only {
			positions[p] = from
		}
	}
	return positions, err
}

// browseMessages is GET /api/logs/{vhost}/{name}/messages. It merges the partitions by
// timestamp and returns a cursor that continues after the last message.
func browseMessages(c *call) error {
	addr, err := c.logAddress()
	if err != nil {
		return err
	}

	q := c.r.URL.Query()
	limits, err := parseBrowseLimits(q)
	if err != nil {
		return err
	}

	return c.withConn(addr.Tenant, func(conn *broker.Conn) error {
		b, err := c.s.status.Browse(conn.Client, addr)
		if err != nil {
			return err
		}

		positions, err := browsePositions(q, b.Partitions(), limits.count)
		if err != nil {
			return err
		}
		if err := c.reserve(messagesMemory); err != nil {
			return err
		}

		messages, next := []browsedMessage{}, map[int32]int64{}
		partitions := slices.Sorted(maps.Keys(positions))
		for _, p := range partitions {
			var read, excess []browsedMessage
			if read, next[p], err = c.readPartition(b, addr.Topic, p, positions[p], limits); err != nil {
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

		// The copy frees the messages that were trimmed.
		return writeMessages(c, slices.Clone(messages), fields{"cursor": strings.Join(cursor, ",")})
	})
}

// readPartition reads messages within the limits, and returns the offset to continue at.
func (c *call) readPartition(b *status.Browser, topic string, partition int32, from kernel.Position, limits browseLimits) (list []browsedMessage, next int64, err error) {
	bytes := 0
	next, err = b.Read(c.r.Context(), partition, from, func(v *kernel.View) bool {
		if len(list) == limits.count || bytes >= maxBrowseBytes {
			return false
		}
		m := c.describeBrowsed(v, topic, partition, limits.truncate)
		list = append(list, m)
		bytes += m.memory()
		return true
	})
	if err != nil || len(list) == 0 {
		return nil, next, err
	}
	c.addStates(b, list)
	return list, next, nil
}

// describeBrowsed copies a record, with up to truncate bytes of its payload.
func (c *call) describeBrowsed(v *kernel.View, topic string, partition int32, truncate int) browsedMessage {
	m := browsedMessage{
		Partition: partition, Offset: v.Offset, Timestamp: v.Timestamp, Protocol: publisherProtocol(v),
		Key: string(v.Key[:min(len(v.Key), defaultTruncate)]), payloadInfo: describePayload(v.Value, truncate),
	}
	m.Exchange, m.RoutingKey, m.Properties = c.s.describeRecord(v, topic)
	return m
}

// addStates sets the states of one or more messages of one partition.
func (c *call) addStates(b *status.Browser, list []browsedMessage) {
	offsets := make([]int64, len(list))
	for i := range list {
		offsets[i] = list[i].Offset
	}
	for i, state := range b.States(c.r.Context(), list[0].Partition, offsets) {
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
func mergeByTime(a, b []browsedMessage) []browsedMessage {
	merged := make([]browsedMessage, 0, len(a)+len(b))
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
func keepOldest(list []browsedMessage, count int) (kept, excess []browsedMessage) {
	n := 0
	for bytes := 0; n < min(len(list), count) && bytes < maxBrowseBytes; n++ {
		bytes += list[n].memory()
	}
	return list[:n], list[n:]
}

// keepNewest is keepOldest from the end of the list.
func keepNewest(list []browsedMessage, count int) []browsedMessage {
	slices.Reverse(list)
	list, _ = keepOldest(list, count)
	slices.Reverse(list)
	return list
}
