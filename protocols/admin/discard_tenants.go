package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func previewDiscardDelayed(c *caller, req *api.TenantPath) (*api.DiscardPreview, error) {
	if !c.s.topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	delayed, known := c.delayedIn(req.VHost)
	if !known {
		return nil, notCounted("tenant", req.VHost)
	}

	p := newDiscardPreview()
	p.Messages = delayed
	p.addEffect("Messages that wait for a retry in their queue stay.")
	return p.DiscardPreview, nil
}

func previewDeleteVHost(c *caller, req *api.TenantPath) (*api.DiscardPreview, error) {
	vhost := req.VHost
	tenant, ok := c.s.broker.View.Tenant(vhost)
	if !ok {
		return nil, rest.ErrNotFound
	}

	p := newDiscardPreview()
	c.addShovels(p, func(spec *shovel.Spec) string {
		switch {
		case spec.Tenant == vhost:
			return "is deleted"
		case isIn(&spec.Source, vhost) || isIn(&spec.Target, vhost):
			return "of tenant '" + spec.Tenant + "' has an end here"
		}
		return ""
	})
	for _, g := range c.s.topicRoutes(vhost) {
		p.addDependent("route", g.Spec.Route.Name, "is deleted")
	}

	if err := c.Reserve(sessionListMemory); err != nil {
		return nil, err
	}
	sessions, err := c.addSessions(p, &api.ListMQTTSessionsRequest{TenantPath: *req}, notCounted("tenant", vhost))
	if err != nil {
		return nil, err
	}
	inSessions := p.Messages

	retained, err := c.s.broker.Retained.Count(c.ctx, tenant)
	delayed, isDelayedKnown := c.delayedIn(vhost)
	if err != nil || !isDelayedKnown {
		return nil, notCounted("tenant", vhost)
	}
	if err := c.addLogsOfTenant(p, vhost); err != nil {
		return nil, err
	}

	p.Messages += int64(retained) + delayed
	p.addEffect("It has %s with %s, %s and %s.", counted(sessions, "MQTT session"), counted(inSessions, "message"),
		counted(retained, "retained message"), counted(delayed, "delayed message"))
	p.addEffect("Its exchanges, consumer groups, shovels, routes, policies and permissions are deleted too.")
	return p.DiscardPreview, nil
}

// addLogsOfTenant counts the messages of a tenant's queues and topics. Of a queue, the unsettled ones count as messages
// and the others as history. Of a topic, all records count as messages.
func (c *caller) addLogsOfTenant(p discardPreview, vhost string) error {
	backlogs := map[kernel.TopicID]int64{} // the longest of each log
	for _, g := range c.measure(c.shareGroups(vhost), nil) {
		if g.Stats == nil {
			return notCounted("tenant", vhost)
		}
		backlogs[g.Topic.ID] = max(backlogs[g.Topic.ID], unsettled(&g))
	}

	var queues, topics int
	var queued, records int64
	for _, t := range c.measureTopics(c.s.status.Topics(func(t *kernel.Topic) bool { return isListed(t, []string{vhost}) })) {
		switch {
		case t.Stats == nil:
			return notCounted("tenant", vhost)
		case t.Kind == kernel.Inbox: // its messages count with their sessions
		case t.Kind == kernel.Plain && t.Queue == nil:
			topics++
			records += t.Length()
		default:
			queues++
			queued += backlogs[t.ID]
			p.History += max(t.Length()-backlogs[t.ID], 0)
		}
	}

	p.Messages += queued + records
	p.addEffect("It has %s with %s, and %s with %s.", counted(queues, "queue"), counted(queued, "message"),
		counted(topics, "topic"), counted(records, "record"))
	return nil
}
