package admin

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/session"
	"github.com/trivium-mq/trivium/kernel/status"
	"github.com/trivium-mq/trivium/kernel/status/statuspb"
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
	// Incomplete is set if the counts lack topics that are down.
	Incomplete bool `json:"incomplete,omitempty"`
}

type mqttSubscriptionInfo struct {
	Filter    string `json:"filter"`
	QoS       byte   `json:"qos"`
	Topic     string `json:"topic,omitempty"` // the log that stores its messages, if any
	TopicKind string `json:"topic_kind,omitempty"`
	Ready     int64  `json:"messages_ready"`
	Unacked   int64  `json:"messages_unacknowledged"`
}

// sessionRow is an MQTT session. loadSessions sets all fields but the first two.
type sessionRow struct {
	vhost, clientID string

	found         bool
	info          mqttSessionInfo
	subscriptions []mqttSubscriptionInfo
}

// visibleSessions returns the sessions of vhost that the user may see. As with connections, users
// without the monitoring tag see only their own.
func (c *call) visibleSessions(vhost string) (rows []sessionRow, err error) {
	ctx, cancel, err := c.atHome(vhost)
	if err != nil {
		return nil, err
	}
	defer cancel()
	refs, err := c.s.broker.Sessions.Refs(ctx, vhost)
	for _, ref := range refs {
		if c.canSee(string(ref.Owner), vhost) {
			rows = append(rows, sessionRow{vhost: vhost, clientID: string(ref.ClientId)})
		}
	}
	return rows, err
}

// loadSessions describes sessions of one virtual host. One that has just ended is left empty.
func (c *call) loadSessions(vhost string, rows map[string]*sessionRow) error {
	for id, row := range rows {
		*row = sessionRow{vhost: vhost, clientID: id, info: mqttSessionInfo{ClientID: id, VHost: vhost}, subscriptions: []mqttSubscriptionInfo{}}
	}
	ctx, cancel, err := c.atHome(vhost)
	if err != nil {
		return err
	}
	defer cancel()
	sessions, err := c.s.broker.Sessions.Describe(ctx, vhost, slices.Collect(maps.Keys(rows)))
	var ids []uint64
	var groups []status.ShareGroup
	for _, s := range sessions {
		if s.Connection != 0 {
			ids = append(ids, uint64(s.Connection))
		}
		for _, sub := range s.Subscriptions {
			if sub.Group == nil {
				continue
			}
			if g, ok := c.s.status.ShareGroup(*sub.Group); ok {
				groups = append(groups, g)
			}
		}
	}
	measured := map[kernel.ShareGroupAddress]*status.ShareGroup{}
	for i := range c.measure(groups, nil) {
		measured[groups[i].Address] = &groups[i]
	}
	conns := c.s.status.ConnectionsByID(c.r.Context(), ids, false)
	for i := range sessions {
		s := &sessions[i]
		rows[s.ClientID].describe(s, conns[uint64(s.Connection)].GetName(), measured)
	}
	return err
}

func (row *sessionRow) describe(s *session.Status, connection string, groups map[kernel.ShareGroupAddress]*status.ShareGroup) {
	info := &row.info
	row.found = true
	info.User = s.Owner
	info.Durable = s.Durable
	info.Expiry = int64(s.Expiry.Seconds())
	info.Connected = s.Connection != 0
	info.Connection = connection
	info.Subscriptions = len(s.Subscriptions)
	if s.Expiry == kernel.SessionForever {
		info.Expiry = -1
	}
	if !s.ExpiresAt.IsZero() {
		info.ExpiresAt = s.ExpiresAt.UnixMilli()
	}
	for _, sub := range s.Subscriptions {
		d := mqttSubscriptionInfo{Filter: sub.Filter, QoS: sub.QoS}
		if sub.Group != nil && groups[*sub.Group] != nil {
			g := groups[*sub.Group]
			d.Topic = g.Address.Topic
			d.TopicKind = topicKinds[g.Address.Kind]
			d.Ready = g.Count(statuspb.Ready)
			d.Unacked = g.Count(statuspb.Unacked)
			info.Incomplete = info.Incomplete || g.Stats == nil
			if g.Address.IsSession() {
				info.Ready, info.Unacked = info.Ready+d.Ready, info.Unacked+d.Unacked
			}
		}
		row.subscriptions = append(row.subscriptions, d)
	}
}

// listMQTTSessions is GET /api/mqtt/sessions and /api/mqtt/sessions/{vhost}.
func listMQTTSessions(c *call) error {
	l := listing[sessionRow]{name: func(row *sessionRow) string { return row.clientID }, show: func(row *sessionRow) any { return &row.info }}
	for _, vhost := range c.selectedVHosts() {
		rows, err := c.visibleSessions(vhost)
		if err := c.tolerateDown(vhost, err); err != nil {
			return err
		}
		l.rows = append(l.rows, rows...)
	}
	l.load = func(rows []sessionRow, _ string) {
		byVHost := map[string]map[string]*sessionRow{}
		for i, row := range rows {
			if byVHost[row.vhost] == nil {
				byVHost[row.vhost] = map[string]*sessionRow{}
			}
			byVHost[row.vhost][row.clientID] = &rows[i]
		}
		for vhost, rows := range byVHost {
			if err := c.loadSessions(vhost, rows); err != nil {
				for _, row := range rows {
					row.info.Incomplete = true
				}
			}
		}
	}
	return l.respond(c)
}

// mqttSession returns the session named in the path.
func (c *call) mqttSession() (*sessionRow, error) {
	row := &sessionRow{}
	if err := c.loadSessions(c.args[0], map[string]*sessionRow{c.args[1]: row}); err != nil {
		return nil, err
	}
	if !row.found || !c.canSee(row.info.User, c.args[0]) {
		return nil, errNotFound
	}
	return row, nil
}

// getMQTTSession is GET /api/mqtt/sessions/{vhost}/{client}.
func getMQTTSession(c *call) error {
	row, err := c.mqttSession()
	if err != nil {
		return err
	}
	return writeObject(c, struct {
		mqttSessionInfo
		Details []mqttSubscriptionInfo `json:"subscription_details"`
	}{row.info, row.subscriptions})
}

// deleteMQTTSession is DELETE /api/mqtt/sessions/{vhost}/{client}. It acts like a client
// that connects with a clean start and disconnects, so the owner or an administrator may
// do it, and a connected client is disconnected.
func deleteMQTTSession(c *call) error {
	if _, err := c.mqttSession(); err != nil {
		return err
	}
	err := c.withConn(c.args[0], func(conn *broker.Conn) error {
		s, _, err := conn.AttachSession(c.r.Context(), session.Request{ClientID: c.args[1], Clean: true}, nil)
		if err == nil {
			s.Close()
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

func (m retainedInfo) memory() int { return messageBytes + len(m.Topic) + len(m.Payload) }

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
			messages = append(messages, m)
			bytes += m.memory()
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
