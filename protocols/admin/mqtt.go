package admin

import (
	"cmp"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// mqttSessionInfo is an element of GET /api/mqtt/sessions.
type mqttSessionInfo struct {
	ClientID      string `json:"client_id"`
	VHost         string `json:"vhost"`
	User          string `json:"user"`
	Connected     bool   `json:"connected"`
	Connection    string `json:"connection_name,omitempty"`
	Durable       bool   `json:"durable"`
	Expiry        int64  `json:"expiry_seconds"`       // -1 means never
	ExpiresAt     int64  `json:"expires_at,omitempty"` // Unix milliseconds
	Subscriptions int    `json:"subscriptions"`
	// Ready and Unacked exclude shared subscriptions.
	Ready   int64 `json:"messages_ready"`
	Unacked int64 `json:"messages_unacknowledged"`
}

type mqttSubscriptionInfo struct {
	Filter    string `json:"filter"`
	QoS       byte   `json:"qos"`
	Topic     string `json:"topic,omitempty"` // the log that stores its messages, if any
	TopicKind string `json:"topic_kind,omitempty"`
	Ready     int64  `json:"messages_ready"`
	Unacked   int64  `json:"messages_unacknowledged"`
}

func describeSession(vhost, clientID string, s *broker.SessionStatus) mqttSessionInfo {
	info := mqttSessionInfo{
		ClientID: clientID, VHost: vhost, User: s.Owner, Durable: s.Durable, Expiry: int64(s.Expiry.Seconds()), Subscriptions: len(s.Subscriptions),
	}
	if s.Connection != nil {
		info.Connected, info.Connection = true, connectionName(s.Connection)
	}
	if s.Expiry == kernel.SessionForever {
		info.Expiry = -1
	}
	if !s.ExpiresAt.IsZero() {
		info.ExpiresAt = s.ExpiresAt.UnixMilli()
	}
	for _, sub := range s.Subscriptions {
		if sub.Group != nil && sub.Group.IsSession() {
			info.Ready, info.Unacked = info.Ready+sub.Ready, info.Unacked+sub.Unacked
		}
	}
	return info
}

// listMQTTSessions is GET /api/mqtt/sessions and /api/mqtt/sessions/{vhost}. As with
// connections, users without the monitoring tag see only their own.
func listMQTTSessions(c *call) error {
	var rows []broker.SessionRef
	for _, vhost := range c.selectedVHosts() {
		for _, ref := range c.s.node.SessionRefs(vhost) {
			if c.canSee(ref.Owner, vhost) {
				rows = append(rows, ref)
			}
		}
	}
	return list(c, rows, func(ref *broker.SessionRef) string { return ref.ClientID }, func(ref *broker.SessionRef) any {
		s, _ := c.s.node.SessionStatus(ref.Tenant, ref.ClientID) // a session that has just ended is listed as empty
		return describeSession(ref.Tenant, ref.ClientID, &s)
	})
}

// mqttSession returns the session named in the path.
func (c *call) mqttSession() (broker.SessionStatus, error) {
	s, ok := c.s.node.SessionStatus(c.args[0], c.args[1])
	if !ok || !c.canSee(s.Owner, c.args[0]) {
		return s, errNotFound
	}
	return s, nil
}

// getMQTTSession is GET /api/mqtt/sessions/{vhost}/{client}.
func getMQTTSession(c *call) error {
	s, err := c.mqttSession()
	if err != nil {
		return err
	}
	subscriptions := make([]mqttSubscriptionInfo, len(s.Subscriptions))
	for i, sub := range s.Subscriptions {
		subscriptions[i] = mqttSubscriptionInfo{Filter: sub.Filter, QoS: sub.QoS, Ready: sub.Ready, Unacked: sub.Unacked}
		if sub.Group != nil {
			subscriptions[i].Topic, subscriptions[i].TopicKind = sub.Group.Topic, topicKinds[sub.Group.Kind]
		}
	}
	return writeObject(c, struct {
		mqttSessionInfo
		Details []mqttSubscriptionInfo `json:"subscription_details"`
	}{describeSession(c.args[0], c.args[1], &s), subscriptions})
}

// deleteMQTTSession is DELETE /api/mqtt/sessions/{vhost}/{client}. It acts like a client
// that connects with a clean start and disconnects, so the owner or an administrator may
// do it, and a connected client is disconnected.
func deleteMQTTSession(c *call) error {
	if _, err := c.mqttSession(); err != nil {
		return err
	}
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		s, _, err := conn.AttachSession(c.r.Context(), broker.AttachRequest{ClientID: c.args[1], Clean: true}, nil)
		if err == nil {
			s.Detach(0)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.noContent()
}

// retainedInfo describes a retained message.
type retainedInfo struct {
	Topic     string `json:"topic"`
	QoS       int    `json:"qos"`
	Timestamp int64  `json:"timestamp,omitempty"`  // Unix milliseconds
	ExpiresAt int64  `json:"expires_at,omitempty"` // Unix milliseconds
	payloadInfo
}

// listRetained is GET /api/mqtt/retained/{vhost}. There may be millions of retained
// messages, so it pages by topic name: after is the last topic of the previous page.
func listRetained(c *call) error {
	q := c.r.URL.Query()
	limits, err := parseBrowseLimits(q)
	if err != nil {
		return err
	}
	messages, bytes, more := []retainedInfo{}, 0, false
	err = c.withConn(c.args[0], func(conn *broker.Conn) error {
		return conn.BrowseRetained(c.r.Context(), cmp.Or(q.Get("filter"), "#"), q.Get("after"), func(topic string, r *kernel.Record) bool {
			if more = len(messages) == limits.count || bytes >= maxBrowseBytes; more {
				return false
			}
			m := retainedInfo{Topic: topic, QoS: 1, Timestamp: max(r.Timestamp, 0), payloadInfo: describePayload(r.Value, limits.truncate)}
			for _, h := range r.Headers {
				switch n, err := strconv.ParseInt(string(h.Value), 10, 64); {
				case err != nil:
				case h.Key == kernel.HeaderQoS:
					m.QoS = int(n)
				case h.Key == kernel.HeaderExpiresAt:
					m.ExpiresAt = n
				}
			}
			messages, bytes = append(messages, m), bytes+len(m.Payload)
			return true
		})
	})
	if err != nil {
		return err
	}
	return c.writeJSON(map[string]any{"messages": messages, "more": more})
}

// deleteRetained is DELETE /api/mqtt/retained/{vhost}/{topic}. As in MQTT, it publishes
// an empty retained message, which current subscribers receive.
func deleteRetained(c *call) error {
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		result := make(publishResult, 1)
		p := conn.Publisher(result)
		defer p.Close()
		conn.AwaitGracePeriod(c.r.Context())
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
