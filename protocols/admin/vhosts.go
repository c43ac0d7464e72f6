package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func metadataOf(t *kernel.Tenant) api.VHostMetadata {
	return api.VHostMetadata{Description: t.Description, Tags: nonNil(t.Tags), DefaultType: t.DefaultQueueType.String()}
}

// vhostTotals sums the queues and delayed messages of a virtual host.
type vhostTotals struct {
	queues     statuspb.Measure
	delayed    int64
	incomplete bool // a leader did not answer
}

func (c *caller) measureVHosts(vhosts ...string) map[string]*vhostTotals {
	all := map[string]*vhostTotals{}
	for _, vhost := range vhosts {
		all[vhost] = &vhostTotals{}
	}

	for _, q := range c.measure(c.s.status.Queues(vhosts...), nil) {
		sum := all[q.Address.Tenant]
		sum.queues.Add(q.Stats.GetMeasure())
		sum.incomplete = sum.incomplete || q.Stats == nil
	}

	c.measureDelayed(all)
	return all
}

// measureDelayed adds the messages that wait in the delay topics to the totals, which are by virtual host.
func (c *caller) measureDelayed(all map[string]*vhostTotals) {
	for _, t := range c.measureTopics(c.s.status.Topics(func(t *kernel.Topic) bool {
		return t.Kind == kernel.Delay && all[t.Tenant] != nil
	})) {
		sum := all[t.Tenant]
		sum.delayed, sum.incomplete = sum.delayed+t.Length(), sum.incomplete || t.Stats == nil
	}
}

// delayedIn returns how many messages wait in the delay topic of a virtual host. known is false if its leader did not answer.
func (c *caller) delayedIn(vhost string) (n int64, known bool) {
	var sum vhostTotals
	c.measureDelayed(map[string]*vhostTotals{vhost: &sum})
	return sum.delayed, !sum.incomplete
}

func discardDelayed(c *caller, req *api.TenantPath) (*api.DiscardedMessages, error) {
	if !c.s.topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	n, known := c.delayedIn(req.VHost)
	if !known {
		return nil, rest.Unavailable("nothing was discarded, because the leader that holds the messages did not count them")
	}
	if n == 0 {
		return &api.DiscardedMessages{}, nil
	}

	if err := c.s.topology.DiscardDelayed(req.VHost); err != nil {
		return nil, err
	}
	return &api.DiscardedMessages{Messages: n}, nil
}

// nonNil returns a slice that encodes as a JSON array even if it is empty.
func nonNil(tags []string) []string {
	if tags == nil {
		return []string{}
	}
	return tags
}

// valueOf returns what p points to, or the zero value if it is nil.
func valueOf[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

func (s *Server) vhostInfo(t *kernel.Tenant, sum *vhostTotals) api.VHost {
	states := map[string]string{nodeName(s.id): "running"}
	for _, n := range s.node.Nodes() {
		states[nodeName(n.Name)] = "running"
		if !isOnline(&n) {
			states[nodeName(n.Name)] = "nodedown"
		}
	}
	return api.VHost{
		Name:         t.Name,
		Description:  t.Description,
		Tags:         nonNil(t.Tags),
		DefaultType:  t.DefaultQueueType.String(),
		Metadata:     metadataOf(t),
		ClusterState: states,
		Incomplete:   sum.incomplete,
		Depth:        newDepth(&sum.queues),
		MessageStats: newMessageStats(&sum.queues),
		Delayed:      sum.delayed,
	}
}

func listVHosts(c *caller, _ *api.NoParameters) (*rest.Rows[api.VHost], error) {
	var rows []kernel.Tenant
	var names []string
	for _, t := range c.s.topology.Tenants() {
		if c.hasRole(api.RoleMonitoring) || c.hasAccess(t.Name) {
			rows, names = append(rows, t), append(names, t.Name)
		}
	}
	all := c.measureVHosts(names...)
	name := func(t *kernel.Tenant) string { return t.Name }
	return rest.List(rows, name, func(t *kernel.Tenant) api.VHost { return c.s.vhostInfo(t, all[t.Name]) }), nil
}

func getVHost(c *caller, req *api.TenantPath) (*api.VHost, error) {
	t, err := c.s.topology.Tenant(req.VHost)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	return new(c.s.vhostInfo(&t, c.measureVHosts(t.Name)[t.Name])), nil
}

// putVHost creates or changes a virtual host. A local user who creates a virtual host gets full permissions in it.
func putVHost(c *caller, req *api.PutVHostRequest) (api.PutResult, error) {
	name, ctx := req.VHost, c.ctx
	t, err := req.Body.Tenant(c.s.topology, name)
	if err != nil {
		return api.PutResult{}, err
	}

	created := !c.s.topology.HasTenant(name)
	if err := c.s.topology.PutTenant(ctx, t); err != nil {
		return api.PutResult{}, err
	}

	if created && c.user.Grant == nil {
		err := c.s.broker.PutPermission(ctx, kernel.Permission{
			Tenant:    name,
			User:      c.user.Name,
			Configure: ".*",
			Write:     ".*",
			Read:      ".*",
		})
		if err != nil {
			return api.PutResult{}, err
		}
	}
	return api.PutResult{Created: created}, nil
}

func deleteVHost(c *caller, req *api.TenantPath) (api.NoContent, error) {
	if !c.s.topology.HasTenant(req.VHost) {
		return api.NoContent{}, rest.ErrNotFound
	}
	return api.NoContent{}, c.s.topology.DropTenant(c.ctx, req.VHost)
}
