package admin

import (
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// mqttSessionInfo is an element of GET /api/mqtt/sessions.
type mqttSessionInfo struct {
	ClientID      string `json:"client_id"`
	VHost         string `json:"vhost"`
	DataGroup     uint32 `json:"data_group"`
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
	// Incomplete is set if a leader did not answer, or could not count the messages in time.
	Incomplete bool `json:"incomplete,omitempty"`
}

type mqttSubscriptionInfo struct {
	Filter string `json:"filter"`
	QoS    uint32 `json:"qos"`
	// Storage is session, share or memory.
	Storage   string `json:"storage"`
	Topic     string `json:"topic,omitempty"` // the log of a shared subscription
	TopicKind string `json:"topic_kind,omitempty"`
	Ready     int64  `json:"messages_ready"`
	Unacked   int64  `json:"messages_unacknowledged"`
}

// canSeeSession applies the rule for connections: users without the monitoring tag see only their
// own. A session whose leader did not answer was selected by its owner before.
func (c *call) canSeeSession(s *status.Session) bool {
	return s.Err != nil || (s.Description != nil && c.canSee(string(s.Description.Owner), s.Tenant))
}

// describeSessions loads sessions from their leaders. It omits those that have ended, and those that
// the user may not see.
func (c *call) describeSessions(sessions []status.Session, subscriptions bool) []mqttSessionInfo {
	c.s.status.DescribeSessions(c.r.Context(), sessions, subscriptions)
	var ids []uint64
	for i := range sessions {
		if id := sessions[i].Description.GetConnection(); id != 0 {
			ids = append(ids, id)
		}
	}

	conns := c.s.status.ConnectionsByID(c.r.Context(), ids, false)
	list := make([]mqttSessionInfo, 0, len(sessions))
	for i := range sessions {
		if s := &sessions[i]; c.canSeeSession(s) {
			list = append(list, describeSession(s, conns[s.Description.GetConnection()].GetName()))
		}
	}
	return list
}

func describeSession(s *status.Session, connection string) mqttSessionInfo {
	d := s.Description
	info := mqttSessionInfo{
		ClientID: s.ClientID, VHost: s.Tenant, DataGroup: s.Location.Group, User: string(d.GetOwner()),
		Connected: d.GetConnection() != 0, Connection: connection, Durable: d.GetDurable(),
		Expiry: int64(time.Duration(d.GetExpiry()).Seconds()), ExpiresAt: d.GetExpiresAt(), Subscriptions: int(d.GetSubscriptionCount()),
		Ready: d.GetReady(), Unacked: d.GetUnacked(), Incomplete: s.Err != nil || d.GetIncomplete(),
	}
	if time.Duration(d.GetExpiry()) == kernel.SessionForever {
		info.Expiry = -1
	}
	return info
}

// describeSubscriptions also reports whether the leader of a share group did not answer.
func (c *call) describeSubscriptions(subs []*sessionpb.SubscriptionDescription) (list []mqttSubscriptionInfo, incomplete bool) {
	list = make([]mqttSubscriptionInfo, len(subs))
	var groups []status.ShareGroup
	var shared []*mqttSubscriptionInfo // parallel to groups
	for i, sub := range subs {
		list[i] = mqttSubscriptionInfo{Filter: string(sub.Filter), QoS: sub.Qos, Storage: "memory", Ready: sub.Ready, Unacked: sub.Unacked}
		switch {
		case sub.Inbox:
			list[i].Storage = "session"
		case sub.Group != nil:
			list[i].Storage = "share"
			if g, ok := c.s.status.ShareGroup(sub.Group.Kernel()); ok {
				groups = append(groups, g)
				shared = append(shared, &list[i])
			}
		}
	}

	for i, g := range c.measure(groups, nil) {
		shared[i].Topic = g.Address.Topic
		shared[i].TopicKind = topicKinds[g.Address.Kind]
		shared[i].Ready = g.Count(statuspb.Ready)
		shared[i].Unacked = g.Count(statuspb.Unacked)
		incomplete = incomplete || g.Stats == nil
	}
	return list, incomplete
}

// mqttSession returns the session named in the path, with its subscriptions.
func (c *call) mqttSession() (mqttSessionInfo, []*sessionpb.SubscriptionDescription, error) {
	s, ok := c.s.status.Session(c.args[0], c.args[1])
	if !ok {
		return mqttSessionInfo{}, nil, errNotFound
	}
	sessions := []status.Session{s}
	list := c.describeSessions(sessions, true)
	if err := sessions[0].Err; err != nil {
		return mqttSessionInfo{}, nil, err
	}
	if len(list) == 0 {
		return mqttSessionInfo{}, nil, errNotFound
	}
	return list[0], sessions[0].Description.Subscriptions, nil
}

// getMQTTSession is GET /api/mqtt/sessions/{vhost}/{client}.
func getMQTTSession(c *call) error {
	info, subs, err := c.mqttSession()
	if err != nil {
		return err
	}
	details, incomplete := c.describeSubscriptions(subs)
	info.Incomplete = info.Incomplete || incomplete
	return writeObject(c, struct {
		mqttSessionInfo
		Details []mqttSubscriptionInfo `json:"subscription_details"`
	}{info, details})
}

// deleteMQTTSession is DELETE /api/mqtt/sessions/{vhost}/{client}. It acts like a client
// that connects with a clean start and disconnects, so the owner or an administrator may
// do it, and a connected client is disconnected.
func deleteMQTTSession(c *call) error {
	if _, _, err := c.mqttSession(); err != nil {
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
