package admin

import (
	"cmp"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// retainedInfo describes a retained message.
type retainedInfo struct {
	Topic     string `json:"topic"`
	QoS       int    `json:"qos"`
	Timestamp int64  `json:"timestamp,omitempty"`  // Unix milliseconds
	ExpiresAt int64  `json:"expires_at,omitempty"` // Unix milliseconds
	payloadInfo
}

func (info retainedInfo) memory() int { return messageBytes + len(info.Topic) + len(info.Payload) }

// listRetained is GET /api/mqtt/retained/{vhost}. There may be millions of retained
// messages, so it pages by topic name: after is the last topic of the previous page.
func listRetained(c *call) error {
	q := c.r.URL.Query()
	limits, err := parseBrowseLimits(q)
	if err != nil {
		return err
	}
	if err := c.reserve(messagesMemory); err != nil {
		return err
	}

	messages := []retainedInfo{}
	bytes := 0
	more := false
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		return c.s.broker.Retained.Browse(c.r.Context(), conn.Client, cmp.Or(q.Get("filter"), "#"), q.Get("after"), func(topic string, r *kernel.Record) bool {
			more = len(messages) == limits.count || bytes >= maxBrowseBytes
			if more {
				return false
			}

			info := retainedInfo{Topic: topic, QoS: 1, Timestamp: max(r.Timestamp, 0), payloadInfo: describePayload(r.Value, limits.truncate)}
			for _, h := range r.Headers {
				switch n, err := strconv.ParseInt(string(h.Value), 10, 64); {
				case err != nil:
				case h.Key == kernel.HeaderQoS:
					info.QoS = int(n)
				case h.Key == kernel.HeaderExpiresAt:
					info.ExpiresAt = n
				}
			}

			messages = append(messages, info)
			bytes += info.memory()
			return true
		})
	})
	if err != nil {
		return err
	}
	return writeMessages(c, messages, fields{"more": more})
}

// deleteRetained is DELETE /api/mqtt/retained/{vhost}/{topic}. As in MQTT, it publishes
// an empty retained message, which current subscribers receive.
func deleteRetained(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		result := make(publishResult, 1)
		p := conn.Publisher(result)
		defer p.Close()
		if _, err := p.Retain(c.args[1], &kernel.Record{Key: []byte(c.args[1]), Value: []byte{}}, 0); err != nil {
			return err
		}
		return result.wait(c)
	})
	if err != nil {
		return err
	}
	return c.noContent()
}
