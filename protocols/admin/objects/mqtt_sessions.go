package objects

import (
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// canSeeSession applies the rule for connections: users without the monitoring tag see only their own. A session whose
// leader did not answer has no known owner. It counts as visible, because the scan that found it has already filtered
// by owner.
func canSeeSession(c *request.Caller, s *status.Session) bool {
	return s.Err != nil || (s.Description != nil && canSee(c, string(s.Description.Owner), s.Tenant))
}

// DescribeSessions loads sessions from their leaders. It omits those that have ended, and those that
// the user may not see.
func DescribeSessions(c *request.Caller, sessions []status.Session, subscriptions bool) []api.MQTTSession {
	c.Status.DescribeSessions(c.Ctx, sessions, subscriptions)
	var ids []uint64
	for i := range sessions {
		if id := sessions[i].Description.GetConnection(); id != 0 {
			ids = append(ids, id)
		}
	}

	conns := map[uint64]*statuspb.Connection{}
	var missing []string
	if len(ids) > 0 {
		var found []*statuspb.Connection
		found, missing = c.Status.Connections(c.Ctx, &statuspb.ConnectionsRequest{Ids: ids, Backlog: true})
		for _, conn := range found {
			conns[conn.Id] = conn
		}
	}

	list := make([]api.MQTTSession, 0, len(sessions))
	for i := range sessions {
		if s := &sessions[i]; canSeeSession(c, s) {
			list = append(list, describeSession(s, conns[s.Description.GetConnection()], len(missing) > 0))
		}
	}
	return list
}

// describeSession describes a session with its connection, which may be nil. lacksNodes says that some node did not list
// its connections.
func describeSession(s *status.Session, conn *statuspb.Connection, lacksNodes bool) api.MQTTSession {
	d, backlog := s.Description, conn.GetBacklog()
	mayHaveBacklog := d.GetConnection() != 0 && !d.GetDurable() && d.GetSubscriptionCount() > 0
	isBacklogUnknown := mayHaveBacklog && backlog == nil && (conn != nil || lacksNodes)
	info := api.MQTTSession{
		ClientID:      s.ClientID,
		VHost:         s.Tenant,
		DataGroup:     s.Location.Group,
		User:          string(d.GetOwner()),
		Connected:     d.GetConnection() != 0,
		Connection:    conn.GetName(),
		Durable:       d.GetDurable(),
		Expiry:        int64(time.Duration(d.GetExpiry()).Seconds()),
		ExpiresAt:     d.GetExpiresAt(),
		OfflineSince:  d.GetDetachedAt(),
		Subscriptions: int(d.GetSubscriptionCount()),
		Ready:         d.GetReady() + backlog.GetReady(),
		Unacked:       d.GetUnacked() + backlog.GetUnacked(),
		UnsentBytes:   backlog.GetUnsentBytes(),
		Incomplete:    s.Err != nil || d.GetIncomplete() || isBacklogUnknown,
	}
	if time.Duration(d.GetExpiry()) == kernel.SessionForever {
		info.Expiry = -1
	}
	return info
}

// describeSubscriptions describes the subscriptions of a session. incomplete is true if the leader of a share group did
// not answer.
func describeSubscriptions(c *request.Caller, subs []*sessionpb.SubscriptionDescription) (list []api.MQTTSubscription, incomplete bool) {
	list = make([]api.MQTTSubscription, len(subs))
	var groups []status.ShareGroup
	var shared []*api.MQTTSubscription // parallel to groups
	for i, sub := range subs {
		list[i] = api.MQTTSubscription{
			Filter:  string(sub.Filter),
			QoS:     sub.Qos,
			Storage: "memory",
			Ready:   sub.Ready,
			Unacked: sub.Unacked,
		}
		switch {
		case sub.Inbox:
			list[i].Storage = "session"
		case sub.Group != nil:
			list[i].Storage = "share"
			if g, ok := c.Status.ShareGroup(sub.Group.Kernel()); ok {
				groups = append(groups, g)
				shared = append(shared, &list[i])
			}
		}
	}

	for i, g := range MeasureQueues(c, groups, nil) {
		shared[i].Topic = g.Address.Topic
		shared[i].TopicKind = topicKinds[g.Address.Kind]
		shared[i].Ready = g.Count(statuspb.Ready)
		shared[i].Unacked = g.Count(statuspb.Unacked)
		incomplete = incomplete || g.Stats == nil
	}
	return list, incomplete
}

// mqttSession returns the session named in the path, with its subscriptions.
func mqttSession(c *request.Caller, path *api.MQTTSessionPath) (api.MQTTSession, []*sessionpb.SubscriptionDescription, error) {
	s, ok := c.Status.Session(path.VHost, path.Client)
	if !ok {
		return api.MQTTSession{}, nil, rest.ErrNotFound
	}
	sessions := []status.Session{s}
	list := DescribeSessions(c, sessions, true)
	if err := sessions[0].Err; err != nil {
		return api.MQTTSession{}, nil, err
	}
	if len(list) == 0 {
		return api.MQTTSession{}, nil, rest.ErrNotFound
	}
	return list[0], sessions[0].Description.Subscriptions, nil
}

func getMQTTSession(c *request.Caller, req *api.MQTTSessionPath) (*api.MQTTSessionDetails, error) {
	info, subs, err := mqttSession(c, req)
	if err != nil {
		return nil, err
	}
	details, incomplete := describeSubscriptions(c, subs)
	info.Incomplete = info.Incomplete || incomplete
	markDeniedFilters(c, &info, details)
	return &api.MQTTSessionDetails{MQTTSession: info, Details: details}, nil
}

// deleteMQTTSession deletes a session by acting like a client that connects with a clean start and then disconnects.
// The session's owner or an administrator may do that. A client that is connected to the session is disconnected.
func deleteMQTTSession(c *request.Caller, req *api.MQTTSessionPath) (api.NoContent, error) {
	info, _, err := mqttSession(c, req)
	if err != nil {
		return api.NoContent{}, err
	}

	reason := fmt.Sprintf("user '%s' has deleted the session", c.User.Name)
	err = c.WithConn(req.VHost, func(conn *broker.Conn) error {
		disconnectSession(c, req, reason)
		s, _, err := conn.AttachSession(c.Ctx, session.Request{ClientID: req.Client, Clean: true}, nil)
		if err == nil {
			s.Close()
		}
		return err
	})
	if err == nil {
		who := clientevent.Client{Protocol: "mqtt", Tenant: req.VHost, User: info.User, ID: req.Client}
		c.Broker.ClientEvents().Add(who, nil, clientevent.SessionDeleted, reason)
	}
	return api.NoContent{}, err
}

// disconnectSession closes the connection of a session, if the user may. Its client and the client events then get
// the reason, instead of a takeover, which would point to a second client with the same ID.
func disconnectSession(c *request.Caller, path *api.MQTTSessionPath, reason string) {
	s, ok := c.Status.Session(path.VHost, path.Client)
	if !ok {
		return
	}
	sessions := []status.Session{s}
	c.Status.DescribeSessions(c.Ctx, sessions, false)
	d := sessions[0].Description
	mayClose := string(d.GetOwner()) == c.User.Name || c.HasRole(api.RoleAdministrator)
	if d.GetConnection() != 0 && mayClose {
		_ = c.Status.CloseConnection(c.Ctx, kernel.ConnectionID(d.Connection), reason) // the takeover closes it otherwise
	}
}
