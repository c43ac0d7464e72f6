package admin

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func previewDeleteSession(c *caller, req *api.MQTTSessionPath) (*api.DiscardPreview, error) {
	s, subscriptions, err := c.mqttSession(req)
	if err != nil {
		return nil, err
	}
	if s.Incomplete {
		return nil, notCounted("session", req.Client)
	}

	p := newDiscardPreview()
	p.Messages = s.Ready + s.Unacked
	p.addEffect("The session is deleted with %s.", counted(s.Subscriptions, "subscription"))
	if s.Connected {
		p.addEffect("The client is disconnected.")
	}

	// The share group of a shared subscription ends with its last subscriber, unless it was declared as a queue.
	var ending []status.ShareGroup
	for _, sub := range subscriptions {
		if sub.Group == nil {
			continue
		}
		g, ok := c.s.status.ShareGroup(sub.Group.Kernel())
		if ok && g.Spec.Auto && g.Queue() == nil && c.s.broker.View.State().Holders(g.Topic.ID, g.Address.Group) <= 1 {
			ending = append(ending, g)
		}
	}
	for _, g := range c.measure(ending, nil) {
		if g.Stats == nil {
			return nil, notCounted("session", req.Client)
		}
		if hasOthers := g.Stats.ConsumerCount > 1 || (g.Stats.ConsumerCount == 1 && !s.Connected); !hasOthers {
			p.Messages += unsettled(&g)
			p.addDependent("group", g.Name, "has no other subscriber, and is deleted with "+counted(unsettled(&g), "message"))
		}
	}
	return p.DiscardPreview, nil
}

func previewDeleteRetained(c *caller, req *api.RetainedPath) (*api.DiscardPreview, error) {
	if strings.ContainsAny(req.Topic, "+#") {
		return nil, rest.BadRequest("the topic of a retained message cannot contain + or #")
	}

	p := newDiscardPreview()
	p.addEffect("An empty retained message is published to the topic, and its subscribers receive it.")
	err := c.withConn(req.VHost, func(conn *broker.Conn) error {
		if !conn.MayReadTopic(kernel.Filter, req.Topic) { // a user who may only write must not learn whether there is one
			p.Messages = 1
			p.AtMost = true
			return nil
		}
		return c.s.broker.Retained.Browse(c.ctx, conn.Client, req.Topic, "", func(string, *kernel.Record) bool {
			p.Messages = 1
			return false
		})
	})
	return p.DiscardPreview, err
}

// addSessions counts the messages in some MQTT sessions. It asks for each session, because the totals of a tenant are a
// few seconds old. It returns uncounted if it lacks an answer. The caller has reserved sessionListMemory.
func (c *caller) addSessions(p discardPreview, which *api.ListMQTTSessionsRequest, uncounted error) (sessions int, err error) {
	l, err := newSessionList(c, which, api.ListOptions{})
	if err != nil {
		return 0, err
	}

	for !l.done() {
		some, err := l.next(rest.MaxPageSize)
		if err != nil {
			return 0, err
		}
		for _, s := range c.describeSessions(some, false) {
			if s.Incomplete {
				return 0, uncounted
			}
			p.Messages += s.Ready + s.Unacked
			sessions++
		}
	}
	if len(l.scan.Missing) > 0 {
		return 0, uncounted
	}
	return sessions, nil
}

// previewEndOfUsers counts the sessions of some users, and names the objects that act with their permissions.
func (c *caller) previewEndOfUsers(users ...string) (*api.DiscardPreview, error) {
	if err := c.Reserve(sessionListMemory); err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	vhosts, sessions := c.visibleVHosts(), 0
	for _, user := range users {
		for _, o := range append(c.s.workersOf(user, vhosts), c.s.redirectsOf(user, vhosts)...) {
			p.addDependent(strings.ReplaceAll(o.Kind, "_", " "), o.Name, "in tenant '"+o.VHost+"' "+o.Effect)
		}

		n, err := c.addSessions(p, &api.ListMQTTSessionsRequest{User: user}, notCounted("user", user))
		if err != nil {
			return nil, err
		}
		sessions += n
	}
	p.addEffect("This closes the user's connections, and deletes %s.", counted(sessions, "MQTT session"))
	return p.DiscardPreview, nil
}

func previewDeleteUser(c *caller, req *api.UserPath) (*api.DiscardPreview, error) {
	if _, err := c.s.broker.User(req.User); err != nil {
		return nil, rest.ErrNotFound
	}
	return c.previewEndOfUsers(req.User)
}

func previewDeleteUsers(c *caller, req *api.DeleteUsersRequest) (*api.DiscardPreview, error) {
	existing := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(req.Body.Users))), func(name string) bool {
		_, err := c.s.broker.User(name)
		return err != nil
	})
	return c.previewEndOfUsers(existing...)
}

func previewRevocation(c *caller, req *api.UserPath) (*api.DiscardPreview, error) {
	return c.previewEndOfUsers(req.User)
}
