package objects

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func metadataOf(t *kernel.Tenant) api.VHostMetadata {
	return api.VHostMetadata{Description: t.Description, Tags: request.NonNil(t.Tags), DefaultType: t.DefaultQueueType.String()}
}

// vhostTotals sums the queues and delayed messages of a virtual host.
type vhostTotals struct {
	queues     statuspb.Measure
	delayed    int64
	incomplete bool // a leader did not answer
}

func measureVHosts(c *request.Caller, vhosts ...string) map[string]*vhostTotals {
	all := map[string]*vhostTotals{}
	for _, vhost := range vhosts {
		all[vhost] = &vhostTotals{}
	}

	for _, q := range MeasureQueues(c, c.Status.Queues(vhosts...), nil) {
		sum := all[q.Address.Tenant]
		sum.queues.Add(q.Stats.GetMeasure())
		sum.incomplete = sum.incomplete || q.Stats == nil
	}

	measureDelayed(c, all)
	return all
}

// measureDelayed adds the messages that wait in the delay topics to the totals, which are by virtual host.
func measureDelayed(c *request.Caller, all map[string]*vhostTotals) {
	for _, t := range measureTopics(c, c.Status.Topics(func(t *kernel.Topic) bool {
		return t.Kind == kernel.Delay && all[t.Tenant] != nil
	})) {
		sum := all[t.Tenant]
		sum.delayed, sum.incomplete = sum.delayed+t.Length(), sum.incomplete || t.Stats == nil
	}
}

// delayedIn returns how many messages wait in the delay topic of a virtual host. known is false if its leader did not answer.
func delayedIn(c *request.Caller, vhost string) (n int64, known bool) {
	var sum vhostTotals
	measureDelayed(c, map[string]*vhostTotals{vhost: &sum})
	return sum.delayed, !sum.incomplete
}

func discardDelayed(c *request.Caller, req *api.TenantPath) (*api.DiscardedMessages, error) {
	if !c.Topology.HasTenant(req.VHost) {
		return nil, rest.ErrNotFound
	}
	n, known := delayedIn(c, req.VHost)
	if !known {
		return nil, rest.Unavailable("nothing was discarded, because the leader that holds the messages did not count them")
	}
	if n == 0 {
		return &api.DiscardedMessages{}, nil
	}

	if err := c.Topology.DiscardDelayed(req.VHost); err != nil {
		return nil, err
	}
	return &api.DiscardedMessages{Messages: n}, nil
}

func vhostInfo(s *request.Backend, t *kernel.Tenant, sum *vhostTotals) api.VHost {
	states := map[string]string{request.NodeName(s.NodeID): "running"}
	for _, n := range s.Node.Nodes() {
		states[request.NodeName(n.Name)] = "running"
		if !request.IsOnline(&n) {
			states[request.NodeName(n.Name)] = "nodedown"
		}
	}
	return api.VHost{
		Name:         t.Name,
		Description:  t.Description,
		Tags:         request.NonNil(t.Tags),
		DefaultType:  t.DefaultQueueType.String(),
		Metadata:     metadataOf(t),
		ClusterState: states,
		Incomplete:   sum.incomplete,
		Depth:        NewDepth(&sum.queues),
		MessageStats: NewMessageStats(&sum.queues),
		Delayed:      sum.delayed,
	}
}

func listVHosts(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.VHost], error) {
	var rows []kernel.Tenant
	var names []string
	for _, t := range c.Topology.Tenants() {
		if c.HasRole(api.RoleMonitoring) || c.HasAccess(t.Name) {
			rows, names = append(rows, t), append(names, t.Name)
		}
	}
	all := measureVHosts(c, names...)
	name := func(t *kernel.Tenant) string { return t.Name }
	return rest.List(rows, name, func(t *kernel.Tenant) api.VHost { return vhostInfo(c.Backend, t, all[t.Name]) }), nil
}

func getVHost(c *request.Caller, req *api.TenantPath) (*api.VHost, error) {
	t, err := c.Topology.Tenant(req.VHost)
	if err != nil {
		return nil, rest.ErrNotFound
	}
	return new(vhostInfo(c.Backend, &t, measureVHosts(c, t.Name)[t.Name])), nil
}

// putVHost creates or changes a virtual host. A local user who creates a virtual host gets full permissions in it.
func putVHost(c *request.Caller, req *api.PutVHostRequest) (api.PutResult, error) {
	name, ctx := req.VHost, c.Ctx
	t, err := definitions.ParseTenant(&req.Body, c.Topology, name)
	if err != nil {
		return api.PutResult{}, err
	}

	created := !c.Topology.HasTenant(name)
	if err := c.Topology.PutTenant(ctx, t); err != nil {
		return api.PutResult{}, err
	}

	if roles := rolesIn(c, name); created && roles != "" {
		c.Warn("these roles already give rights in the new tenant: " + roles)
	}
	if created && c.User.Grant == nil {
		err := c.Broker.PutPermission(ctx, kernel.Permission{
			Tenant:    name,
			User:      c.User.Name,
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

func deleteVHost(c *request.Caller, req *api.TenantPath) (api.NoContent, error) {
	if !c.Topology.HasTenant(req.VHost) {
		return api.NoContent{}, rest.ErrNotFound
	}
	if err := c.Topology.DropTenant(c.Ctx, req.VHost); err != nil {
		return api.NoContent{}, err
	}
	if roles := rolesIn(c, req.VHost); roles != "" {
		c.Warn("these roles would give rights in a new tenant of this name: " + roles)
	}
	return api.NoContent{}, nil
}

// rolesIn names the roles that give rights in a tenant, or returns "". A role belongs to no tenant, so it outlives one.
func rolesIn(c *request.Caller, vhost string) string {
	var names []string
	for _, role := range c.Broker.Roles() {
		if slices.ContainsFunc(role.Rules, func(r kernel.Rule) bool { return access.MatchAny([]string{r.Tenant}, vhost) }) {
			names = append(names, role.Name)
		}
	}
	if len(names) == 0 {
		return ""
	}
	return definitions.ListNames(names)
}
