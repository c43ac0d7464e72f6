package objects

import (
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func previewDeleteSession(c *request.Caller, req *api.MQTTSessionPath) (*api.DiscardPreview, error) {
	s, subscriptions, err := mqttSession(c, req)
	if err != nil {
		return nil, err
	}
	if s.Incomplete {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "session", req.Client,
			"the messages of session '%s' cannot be counted, because a node did not answer or runs an older release", req.Client)
	}

	p := NewDiscardPreview()
	p.Messages = s.Ready + s.Unacked
	if s.UnsentBytes > 0 {
		p.Uncounted = "any QoS 0 messages in the " + humanize.IBytes(uint64(s.UnsentBytes)) + " that the client has not read"
	}
	p.AddEffect("The session is deleted with %s.", Counted(s.Subscriptions, "subscription"))
	if s.Connected {
		p.AddEffect("The client is disconnected.")
	}

	// The share group of a shared subscription ends with its last subscriber, unless it was declared as a queue.
	var ending []status.ShareGroup
	for _, sub := range subscriptions {
		if sub.Group == nil {
			continue
		}
		g, ok := c.Status.ShareGroup(sub.Group.Kernel())
		if ok && g.Spec.Auto && g.Queue() == nil && c.Broker.View.State().Holders(g.Topic.ID, g.Address.Group) <= 1 {
			ending = append(ending, g)
		}
	}
	for _, g := range MeasureQueues(c, ending, nil) {
		if g.Stats == nil {
			return nil, NotCounted("session", req.Client)
		}
		if hasOthers := g.Stats.ConsumerCount > 1 || (g.Stats.ConsumerCount == 1 && !s.Connected); !hasOthers {
			p.Messages += unsettled(&g)
			p.AddDependent("group", g.Name, "has no other subscriber, and is deleted with "+Counted(unsettled(&g), "message"))
		}
	}
	return p.DiscardPreview, nil
}

func previewDeleteRetained(c *request.Caller, req *api.RetainedPath) (*api.DiscardPreview, error) {
	if strings.ContainsAny(req.Topic, "+#") {
		return nil, rest.BadRequest("the topic of a retained message cannot contain + or #")
	}

	p := NewDiscardPreview()
	p.AddEffect("An empty retained message is published to the topic, and its subscribers receive it.")
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		if !conn.MayReadTopic(kernel.Filter, req.Topic) { // a user who may only write must not learn whether there is one
			p.Messages = 1
			p.AtMost = true
			return nil
		}
		return c.Broker.Retained.Browse(c.Ctx, conn.Client, req.Topic, "", func(string, *kernel.Record) bool {
			p.Messages = 1
			return false
		})
	})
	return p.DiscardPreview, err
}

// AddSessions counts the messages in some MQTT sessions. It asks for each session, because the totals of a tenant are a
// few seconds old. It returns uncounted if it lacks an answer. The caller has reserved SessionListMemory.
func AddSessions(c *request.Caller, p Preview, which *api.ListMQTTSessionsRequest, uncounted error) (sessions int, err error) {
	l, err := NewSessionList(c, which, api.ListOptions{})
	if err != nil {
		return 0, err
	}

	for !l.Done() {
		some, err := l.Next(rest.MaxPageSize)
		if err != nil {
			return 0, err
		}
		for _, s := range DescribeSessions(c, some, false) {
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
