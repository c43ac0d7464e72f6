package objects

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func previewDiscardDelayed(c *request.Caller, req *api.TenantPath) (*api.DiscardPreview, error) {
	if !c.Topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	delayed, known := delayedIn(c, req.VHost)
	if !known {
		return nil, NotCounted("tenant", req.VHost)
	}

	p := NewDiscardPreview()
	p.Messages = delayed
	p.AddEffect("Messages that wait for a retry in their queue stay.")
	return p.DiscardPreview, nil
}

func previewDeleteVHost(c *request.Caller, req *api.TenantPath) (*api.DiscardPreview, error) {
	vhost := req.VHost
	tenant, ok := c.Broker.View.Tenant(vhost)
	if !ok {
		return nil, rest.ErrNotFound
	}

	p := NewDiscardPreview()
	AddShovels(c, p, func(spec *shovel.Spec) string {
		switch {
		case spec.Tenant == vhost:
			return "is deleted"
		case isIn(&spec.Source, vhost) || isIn(&spec.Target, vhost):
			return "of tenant '" + spec.Tenant + "' has an end here"
		}
		return ""
	})
	for _, g := range TopicRoutes(c.Backend, vhost) {
		p.AddDependent("route", g.Spec.Route.Name, "is deleted")
	}

	if err := c.Reserve(SessionListMemory); err != nil {
		return nil, err
	}
	sessions, err := AddSessions(c, p, &api.ListMQTTSessionsRequest{TenantPath: *req}, NotCounted("tenant", vhost))
	if err != nil {
		return nil, err
	}
	inSessions := p.Messages

	retained, err := c.Broker.Retained.Count(c.Ctx, tenant)
	delayed, isDelayedKnown := delayedIn(c, vhost)
	if err != nil || !isDelayedKnown {
		return nil, NotCounted("tenant", vhost)
	}
	if err := addLogsOfTenant(c, p, vhost); err != nil {
		return nil, err
	}

	p.Messages += int64(retained) + delayed
	p.AddEffect("It has %s with %s, %s and %s.", Counted(sessions, "MQTT session"), Counted(inSessions, "message"),
		Counted(retained, "retained message"), Counted(delayed, "delayed message"))
	p.AddEffect("Its exchanges, consumer groups, shovels, routes, policies and permissions are deleted too.")
	if roles := rolesIn(c, vhost); roles != "" {
		p.AddEffect("These roles stay, and would give rights in a new tenant of this name: %s.", roles)
	}
	return p.DiscardPreview, nil
}

// addLogsOfTenant counts the messages of a tenant's queues and topics. Of a queue, the unsettled ones count as messages
// and the others as history. Of a topic, all records count as messages.
func addLogsOfTenant(c *request.Caller, p Preview, vhost string) error {
	backlogs := map[kernel.TopicID]int64{} // the longest of each log
	for _, g := range MeasureQueues(c, shareGroups(c, vhost), nil) {
		if g.Stats == nil {
			return NotCounted("tenant", vhost)
		}
		backlogs[g.Topic.ID] = max(backlogs[g.Topic.ID], unsettled(&g))
	}

	var queues, topics int
	var queued, records int64
	for _, t := range measureTopics(c, c.Status.Topics(func(t *kernel.Topic) bool { return isListed(t, []string{vhost}) })) {
		switch {
		case t.Stats == nil:
			return NotCounted("tenant", vhost)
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
	p.AddEffect("It has %s with %s, and %s with %s.", Counted(queues, "queue"), Counted(queued, "message"),
		Counted(topics, "topic"), Counted(records, "record"))
	return nil
}
