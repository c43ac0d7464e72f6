package admin

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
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

// undefined is RabbitMQ's value for an unset default queue type.
const undefined = "undefined"

// measureVHosts sums the counters of the queues of each virtual host.
func (s *Server) measureVHosts() map[string]measure {
	all, now := map[string]measure{}, time.Now()
	for _, q := range s.node.QueueStatuses() {
		sum, m := all[q.Address.Tenant], s.measureQueue(now, &q)
		sum.add(&m)
		all[q.Address.Tenant] = sum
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

func (s *Server) vhostInfo(t *kernel.Tenant, m measure) vhostInfo {
	tags := nonNil(t.Tags)
	return vhostInfo{
		Name: t.Name, Description: t.Description, Tags: tags, DefaultType: t.DefaultQueueType.String(),
		Metadata: metadataOf(t), ClusterState: map[string]string{s.name(): "running"},
		depth: m.depth(), MessageStats: m.messageStats(), Delayed: s.node.DelayedMessages(t.Name),
	}
}

// listVHosts is GET /api/vhosts.
func listVHosts(c *call) error {
	rows := []kernel.Tenant{}
	for _, t := range c.s.node.Tenants() {
		if c.hasRole(roleMonitoring) || c.hasAccess(t.Name) {
			rows = append(rows, t)
		}
	}
	all := c.s.measureVHosts()
	return list(c, rows, func(t *kernel.Tenant) string { return t.Name }, func(t *kernel.Tenant) any { return c.s.vhostInfo(t, all[t.Name]) })
}

// getVHost is GET /api/vhosts/{vhost}.
func getVHost(c *call) error {
	t, err := c.s.node.Tenant(c.args[0])
	if err != nil {
		return errNotFound
	}
	return writeObject(c, c.s.vhostInfo(&t, c.s.measureVHosts()[t.Name]))
}

// tagList decodes from a JSON array or a comma-separated string.
type tagList []string

// UnmarshalJSON implements json.Unmarshaler.
func (w *tagList) UnmarshalJSON(b []byte) error {
	var list []string
	if err := json.Unmarshal(b, &list); err == nil {
		*w = list
		return nil
	}
	var text string
	if err := json.Unmarshal(b, &text); err != nil {
		return fmt.Errorf("tags must be an array or a string: %w", err)
	}
	*w = tagList{}
	for _, tag := range strings.Split(text, ",") {
		if tag = strings.TrimSpace(tag); tag != "" {
			*w = append(*w, tag)
		}
	}
	return nil
}

// vhostBody is the body of PUT /api/vhosts/{vhost}.
type vhostBody struct {
	Description string   `json:"description"`
	Tags        tagList  `json:"tags"`
	Tracing     flexBool `json:"tracing"`
	DefaultType string   `json:"default_queue_type"`
}

// tenant converts and validates the body. Without a default queue type, an existing
// virtual host keeps its own.
func (b *vhostBody) tenant(node Node, name string) (kernel.Tenant, error) {
	old, _ := node.Tenant(name)
	t := kernel.Tenant{Name: name, Description: b.Description, Tags: b.Tags, DefaultQueueType: old.DefaultQueueType}
	if b.Tracing {
		return t, badRequest("tracing is not supported")
	}
	if b.DefaultType != "" && b.DefaultType != undefined {
		var ok bool
		if t.DefaultQueueType, ok = kernel.ParseQueueType(b.DefaultType); !ok {
			return t, badRequest("default_queue_type must be classic, quorum or stream")
		}
	}
	return t, kernel.CheckName("tenant", name)
}

// putVHost is PUT /api/vhosts/{vhost}. The user who creates a virtual host gets full
// permissions in it.
func putVHost(c *call) error {
	var body vhostBody
	if err := c.read(&body); err != nil {
		return err
	}
	name, ctx := c.args[0], c.r.Context()
	t, err := body.tenant(c.s.node, name)
	if err != nil {
		return err
	}
	created := !c.s.node.HasTenant(name)
	if err := c.s.node.PutTenant(ctx, t); err != nil {
		return err
	}
	if created {
		err := c.s.node.PutPermission(ctx, kernel.Permission{Tenant: name, User: c.user.Name, Configure: ".*", Write: ".*", Read: ".*"})
		if err != nil {
			return err
		}
	}
	return c.createdOrUpdated(created)
}

// deleteVHost is DELETE /api/vhosts/{vhost}.
func deleteVHost(c *call) error {
	if !c.s.node.HasTenant(c.args[0]) {
		return errNotFound
	}
	if err := c.s.node.DropTenant(c.r.Context(), c.args[0]); err != nil {
		return err
	}
	return c.noContent()
}
