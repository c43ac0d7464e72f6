package admin

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// vhostInfo describes a virtual host, which the kernel calls a tenant.
type vhostInfo struct {
	Name         string            `json:"name"`
	Description  string            `json:"description"`
	Tags         []string          `json:"tags"`
	DefaultType  string            `json:"default_queue_type"`
	Metadata     vhostMetadata     `json:"metadata"`
	Tracing      bool              `json:"tracing"`
	Delayed      int64             `json:"messages_delayed"`
	ClusterState map[string]string `json:"cluster_state"`
	Incomplete   bool              `json:"incomplete,omitempty"` // the counts lack queues that are down
	depth
	MessageStats messageStats `json:"message_stats"`
}

type vhostMetadata struct {
	Description string   `json:"description"`
	Tags        []string `json:"tags"`
	DefaultType string   `json:"default_queue_type"`
}

func metadataOf(t *kernel.Tenant) vhostMetadata {
	return vhostMetadata{t.Description, nonNil(t.Tags), t.DefaultQueueType.String()}
}

// vhostTotals sums the queues and delayed messages of a virtual host.
type vhostTotals struct {
	queues     statuspb.Measure
	delayed    int64
	incomplete bool // a leader did not answer
}

func (c *call) measureVHosts(vhosts ...string) map[string]*vhostTotals {
	all := map[string]*vhostTotals{}
	for _, vhost := range vhosts {
		all[vhost] = &vhostTotals{}
	}

	for _, q := range c.measure(c.s.status.Queues(vhosts...), nil) {
		sum := all[q.Address.Tenant]
		sum.queues.Add(q.Stats.GetMeasure())
		sum.incomplete = sum.incomplete || q.Stats == nil
	}

	for _, t := range c.measureTopics(c.s.status.Topics(func(t *kernel.Topic) bool { return t.Kind == kernel.Delay && all[t.Tenant] != nil })) {
		sum := all[t.Tenant]
		sum.delayed, sum.incomplete = sum.delayed+t.Length(), sum.incomplete || t.Stats == nil
	}
	return all
}

// nonNil returns a slice that encodes as a JSON array even if it is empty.
func nonNil(tags []string) []string {
	if tags == nil {
		return []string{}
	}
	return tags
}

func (s *Server) vhostInfo(t *kernel.Tenant, sum *vhostTotals) vhostInfo {
	states := map[string]string{nodeName(s.id): "running"}
	for _, n := range s.node.Nodes() {
		states[nodeName(n.Name)] = "running"
		if !isOnline(&n) {
			states[nodeName(n.Name)] = "nodedown"
		}
	}
	return vhostInfo{
		Name: t.Name, Description: t.Description, Tags: nonNil(t.Tags), DefaultType: t.DefaultQueueType.String(),
		Metadata: metadataOf(t), ClusterState: states, Incomplete: sum.incomplete,
		depth: newDepth(&sum.queues), MessageStats: newMessageStats(&sum.queues), Delayed: sum.delayed,
	}
}

// listVHosts is GET /api/vhosts.
func listVHosts(c *call) error {
	var rows []kernel.Tenant
	var names []string
	for _, t := range c.s.topology.Tenants() {
		if c.hasRole(roleMonitoring) || c.hasAccess(t.Name) {
			rows, names = append(rows, t), append(names, t.Name)
		}
	}
	all := c.measureVHosts(names...)
	return list(c, rows, func(t *kernel.Tenant) string { return t.Name }, func(t *kernel.Tenant) any { return c.s.vhostInfo(t, all[t.Name]) })
}

// getVHost is GET /api/vhosts/{vhost}.
func getVHost(c *call) error {
	t, err := c.s.topology.Tenant(c.args[0])
	if err != nil {
		return errNotFound
	}
	return writeObject(c, c.s.vhostInfo(&t, c.measureVHosts(t.Name)[t.Name]))
}

// putVHost is PUT /api/vhosts/{vhost}. A local user who creates a virtual host gets full
// permissions in it.
func putVHost(c *call) error {
	var body definitions.VHostSettings
	if err := c.read(&body); err != nil {
		return err
	}

	name, ctx := c.args[0], c.r.Context()
	t, err := body.Tenant(c.s.topology, name)
	if err != nil {
		return err
	}

	created := !c.s.topology.HasTenant(name)
	if err := c.s.topology.PutTenant(ctx, t); err != nil {
		return err
	}

	if created && c.user.Grant == nil {
		err := c.s.broker.PutPermission(ctx, kernel.Permission{Tenant: name, User: c.user.Name, Configure: ".*", Write: ".*", Read: ".*"})
		if err != nil {
			return err
		}
	}
	return c.createdOrUpdated(created)
}

// deleteVHost is DELETE /api/vhosts/{vhost}.
func deleteVHost(c *call) error {
	if !c.s.topology.HasTenant(c.args[0]) {
		return errNotFound
	}
	if err := c.s.topology.DropTenant(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}
