package admin

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// exporter streams definitions in RabbitMQ's format. It omits exclusive and
// server-named queues and predeclared exchanges. Whatever RabbitMQ would reject goes into
// fields and sections that it ignores.
type exporter struct {
	c   *caller
	w   *bufio.Writer
	sep string
	err error
}

// exportMemory is reserved for an export, which holds the objects of one section at a time.
const exportMemory = 32 << 20

func exportDefinitions(c *httpCaller, req *api.TenantPath) error {
	if req.VHost != "" {
		return c.exportVHost(req.VHost)
	}
	if err := c.Reserve(exportMemory); err != nil {
		return err
	}

	e := c.exporter()
	e.versions()
	e.array("users", func(add func(any)) {
		users := c.s.broker.Users()
		c.auditHashExport(len(users))
		for _, u := range users {
			add(exportUser(&u))
		}
	})

	e.array("vhosts", func(add func(any)) {
		for _, t := range c.s.topology.Tenants() {
			add(vhostDefinition{t.Name, t.Description, nonNil(t.Tags), metadataOf(&t)})
		}
	})
	e.array("permissions", func(add func(any)) {
		for _, p := range c.s.broker.Permissions() {
			add(describePermission(&p))
		}
	})
	e.array("topic_permissions", func(add func(any)) {
		for _, p := range c.s.broker.TopicPermissions() {
			add(describeTopicPermission(&p))
		}
	})

	ruleSets := c.s.broker.RuleSets()
	e.array("mqtt_permissions", func(add func(any)) {
		for _, set := range ruleSets {
			if len(set.MQTT) > 0 {
				add(definitions.DescribeMQTTPermission(&set))
			}
		}
	})
	e.array("acls", func(add func(any)) {
		for _, set := range ruleSets {
			if set.ACLs.Len() > 0 {
				add(definitions.UserACLs{User: set.User, VHost: set.Tenant, Rules: definitions.DescribeACLs(set.ACLs)})
			}
		}
	})
	e.roles()
	e.array("global_parameters", func(add func(any)) {
		for _, p := range c.s.globalParameters() {
			add(p)
		}
	})
	var vhosts []string
	for _, t := range c.s.topology.Tenants() {
		vhosts = append(vhosts, t.Name)
	}

	e.value("quotas", c.s.exportQuotas(""))
	e.topology(vhosts, true)
	return e.end()
}

// exportVHost omits users, permissions and the vhost
// fields, so the result can be imported into any virtual host.
func (c *httpCaller) exportVHost(vhost string) error {
	t, err := c.s.topology.Tenant(vhost)
	if err != nil {
		return err
	}
	if err := c.Reserve(exportMemory); err != nil {
		return err
	}

	e := c.exporter()
	e.versions()
	e.value("metadata", metadataOf(&t))
	limits, _ := splitQuotas(t.Quotas)
	e.value("limits", limits)
	e.value("quotas", c.s.exportQuotas(t.Name))
	e.topology([]string{vhost}, false)
	return e.end()
}

func (c *httpCaller) exporter() *exporter {
	rest.SetJSONHeaders(c.w)
	c.Header().Set("Content-Disposition", `attachment; filename="definitions.json"`)
	w := bufio.NewWriterSize(c.w, 32<<10)
	return &exporter{c: c.caller, w: w, sep: "{"}
}

// key starts a member of the top-level object.
func (e *exporter) key(name string) {
	fmt.Fprintf(e.w, "%s%q:", e.sep, name)
	e.sep = ","
}

func (e *exporter) value(name string, v any) {
	e.key(name)
	e.put(v)
}

func (e *exporter) put(v any) {
	b, err := json.Marshal(v)
	if err != nil && e.err == nil {
		e.err = err
	}
	e.w.Write(b)
}

func (e *exporter) array(name string, fill func(add func(any))) {
	e.key(name)
	sep := "["
	fill(func(v any) {
		e.w.WriteString(sep)
		e.put(v)
		sep = ","
	})
	if sep == "[" {
		e.w.WriteString(sep)
	}
	e.w.WriteByte(']')
}

// end completes the response. The status has already been sent, so after an error the
// client sees truncated JSON.
func (e *exporter) end() error {
	if e.err != nil {
		e.c.s.cfg.Log.Error().Err(e.err).Msg("failed to encode definitions; the export is truncated")
		return nil
	}
	e.w.WriteByte('}')
	_ = e.w.Flush() // the client has disconnected
	return nil
}

func (e *exporter) versions() {
	e.value("rabbit_version", rabbitMQVersion)
	e.value("rabbitmq_version", rabbitMQVersion)
	e.value("product_name", productName)
	e.value("product_version", e.c.s.cfg.Version)
}

// userDefinition is an exported user. RabbitMQ rejects bcrypt and Mosquitto hashes, so each is
// in a field of its own and RabbitMQ imports the user without a password.
type userDefinition struct {
	api.User
	Bcrypt    string `json:"bcrypt_hash,omitempty"`
	Mosquitto string `json:"mosquitto_hash,omitempty"`
}

func exportUser(u *kernel.User) userDefinition {
	d := userDefinition{User: describeUser(u)}
	d.Limits, _ = splitQuotas(u.Quotas)
	switch u.Password.Algorithm {
	case kernel.HashBcrypt:
		d.Bcrypt = d.Hash
	case auth.HashMosquitto:
		d.Mosquitto = d.Hash
	default:
		return d
	}
	d.Hash = ""
	d.Algorithm = string(kernel.HashSHA256)
	return d
}

type vhostDefinition struct {
	Name        string            `json:"name"`
	Description string            `json:"description"`
	Tags        []string          `json:"tags"`
	Metadata    api.VHostMetadata `json:"metadata"`
}

type queueDefinition struct {
	Name       string         `json:"name"`
	VHost      string         `json:"vhost,omitempty"`
	Durable    bool           `json:"durable"`
	AutoDelete bool           `json:"auto_delete"`
	Arguments  map[string]any `json:"arguments"`
	Paused     bool           `json:"paused,omitempty"` // RabbitMQ ignores it
	definitions.Ownership
}

type exchangeDefinition struct {
	Name       string         `json:"name"`
	VHost      string         `json:"vhost,omitempty"`
	Type       string         `json:"type"`
	Durable    bool           `json:"durable"`
	AutoDelete bool           `json:"auto_delete"`
	Internal   bool           `json:"internal"`
	Arguments  map[string]any `json:"arguments"`
}

type bindingDefinition struct {
	Source      string         `json:"source"`
	VHost       string         `json:"vhost,omitempty"`
	Destination string         `json:"destination"`
	Type        string         `json:"destination_type"`
	Key         string         `json:"routing_key"`
	Arguments   map[string]any `json:"arguments"`
	definitions.Ownership
}

type policyDefinition struct {
	api.Policy
	definitions.Ownership
}

// ownership describes the owner of a queue, a binding or a policy.
func (e *exporter) ownership(owner kernel.Owner, byRule bool) definitions.Ownership {
	return definitions.DescribeOwnership(e.c.s.broker.View.Directory(), owner, byRule)
}

// topology writes the policies, queues, exchanges and bindings of vhosts. If named is set,
// each element includes its virtual host.
func (e *exporter) topology(vhosts []string, named bool) {
	tag := func(vhost string) string {
		if named {
			return vhost
		}
		return ""
	}

	s := e.c.s
	e.policies(vhosts, tag)
	queues, topics := map[destinationKey]bool{}, map[destinationKey]bool{}
	e.array("topics", func(add func(any)) {
		for _, t := range s.status.Topics(func(t *kernel.Topic) bool { return t.Log && slices.Contains(vhosts, t.Tenant) }) {
			topics[destinationKey{t.Tenant, t.Name}] = true
			add(s.exportTopic(t.Topic, tag(t.Tenant)))
		}
	})

	e.array("queues", func(add func(any)) {
		for _, q := range s.status.Queues(vhosts...) {
			if d := q.Queue(); d != nil && !d.Exclusive && !definitions.ServerNamed(q.Name) {
				info := s.defineQueue(&q)
				queues[destinationKey{info.VHost, info.Name}] = true
				info.Arguments["x-queue-type"] = info.Type // independent of the default queue type
				owner := e.ownership(d.Declarer, d.ByRule)
				add(queueDefinition{info.Name, tag(info.VHost), info.Durable, info.AutoDelete, info.Arguments, q.Spec.Paused, owner})
			}
		}
	})

	e.array("exchanges", func(add func(any)) {
		for _, vhost := range vhosts {
			for _, x := range s.status.Exchanges(vhost) {
				if !predeclared(x.Name) {
					info := s.exchangeInfo(&x, nil)
					add(exchangeDefinition{x.Name, tag(vhost), info.Type, x.Durable, x.AutoDelete, x.Internal, info.Arguments})
				}
			}
		}
	})

	var topicBindings []bindingDefinition
	e.array("bindings", func(add func(any)) {
		for _, vhost := range vhosts {
			for _, x := range s.status.Exchanges(vhost) {
				for _, b := range e.c.bindingsFrom(vhost, x.Name) {
					author, ok := s.topology.AuthorOf(vhost, b.Binding)
					if !ok { // it has just been deleted
						continue
					}

					info, owner := s.bindingInfo(&b), e.ownership(author.Owner, author.ByRule)
					d := bindingDefinition{b.Exchange, tag(vhost), b.Queue, info.DestinationType, b.Key, info.Arguments, owner}
					if to := (destinationKey{vhost, b.Queue}); b.ToExchange || queues[to] {
						add(d)
					} else if topics[to] && b.Exchange != kernel.ExchangeDefault {
						topicBindings = append(topicBindings, d)
					}
				}
			}
		}
	})

	e.array("topic_bindings", func(add func(any)) {
		for _, b := range topicBindings {
			add(b)
		}
	})
	e.exchangeLogs(vhosts, tag)
	e.array("routes", func(add func(any)) {
		for _, g := range s.topicRoutes(vhosts...) {
			r := g.Spec.Route
			route := definitions.DescribeRoute(r, tag(r.Tenant))
			route.Kept = definitions.DescribeKept(r.Owner)
			add(route)
		}
	})
}

func (s *Server) exportTopic(t *kernel.Topic, vhost string) definitions.Topic {
	retention, config := retentionMillis(t.Retention), t.Config
	if s.broker.Settings().SpreadByDefault && t.Partitions > 1 { // an import must not spread an older topic
		config, _ = config.With([]kernel.ConfigChange{{Name: kernel.Placement, Value: config.Get(kernel.Placement)}}) // the value is valid
	}
	return definitions.Topic{
		Name:           t.Name,
		VHost:          vhost,
		Partitions:     definitions.Int(t.Partitions),
		Retention:      &retention,
		RetentionBytes: t.Retention.Bytes,
		Config:         config,
	}
}

// ownPolicyKeys are the policy keys that RabbitMQ rejects.
var ownPolicyKeys = []string{"retention-age", "retention-bytes", "deduplication-window"}

// policies writes the policies and parameters of vhosts. tag returns the value of an
// element's vhost field. A policy with ownPolicyKeys is written twice: without them for
// RabbitMQ, and in full as one of the trivium_policies.
func (e *exporter) policies(vhosts []string, tag func(string) string) {
	s := e.c.s
	portable := []policyDefinition{}
	own := []policyDefinition{}
	parameters := []any{}
	for _, p := range s.topology.Policies() {
		if !slices.Contains(vhosts, p.Tenant) {
			continue
		}

		info := policyDefinition{s.policyInfo(&p), e.ownership(p.Author, false)}
		info.VHost = tag(p.Tenant)
		if p.Operator {
			value := fields{"pattern": info.Pattern, "apply-to": info.ApplyTo, "definition": info.Definition, "priority": info.Priority}
			parameters = append(parameters, definitions.Parameter{
				VHost:     info.VHost,
				Component: definitions.ComponentOperatorPolicy,
				Name:      p.Name,
				Value:     value,
			})
			continue
		}

		reduced := info
		reduced.Definition = maps.Clone(info.Definition)
		for _, key := range ownPolicyKeys {
			delete(reduced.Definition, key)
		}

		if len(reduced.Definition) > 0 {
			portable = append(portable, reduced)
		}
		if len(reduced.Definition) < len(info.Definition) {
			own = append(own, info)
		}
	}

	for _, vhost := range vhosts {
		t, _ := s.topology.Tenant(vhost)
		if limits, _ := splitQuotas(t.Quotas); len(limits) > 0 {
			parameters = append(parameters, definitions.Parameter{
				VHost:     tag(vhost),
				Component: definitions.ComponentVHostLimits,
				Name:      "limits",
				Value:     limits,
			})
		}
	}

	for _, spec := range s.definedShovels(vhosts...) {
		if spec.Result == nil {
			p := definitions.DescribeShovel(spec, tag(spec.Tenant))
			p.Kept = definitions.DescribeKept(spec.Owner)
			parameters = append(parameters, p)
		}
	}

	e.value("parameters", parameters)
	e.value("policies", portable)
	e.value("trivium_policies", own)
}

// predeclared reports whether an exchange exists in every virtual host by default.
func predeclared(name string) bool {
	return name == kernel.ExchangeDefault || strings.HasPrefix(name, "amq.")
}

// publishQuotas would make RabbitMQ refuse the limits of a virtual host or user.
var publishQuotas = []string{kernel.QuotaMessageRate, kernel.QuotaByteRate, kernel.QuotaConsumeByteRate, kernel.QuotaStoredBytes, kernel.QuotaMemory}

// splitQuotas separates the quotas of a virtual host or local user by their section.
func splitQuotas(q kernel.Quotas) (limits, own kernel.Quotas) {
	limits, own = q.With(nil), q.With(nil)
	maps.DeleteFunc(limits, func(name string, _ int64) bool { return slices.Contains(publishQuotas, name) })
	maps.DeleteFunc(own, func(name string, _ int64) bool { return !slices.Contains(publishQuotas, name) })
	return limits, own
}

// exportQuotas returns the section "quotas" of a virtual host, or of the broker if vhost is empty.
func (s *Server) exportQuotas(vhost string) []definitions.Quotas {
	list := []definitions.Quotas{}
	s.broker.Quotas.Each(func(scope quota.Scope, q kernel.Quotas) {
		if vhost != "" && scope.Tenant != vhost {
			return
		}

		if scope.NeedsUser() || (scope.User == "" && !scope.EachUser) {
			_, q = splitQuotas(q)
		}
		if vhost != "" {
			scope.Tenant = ""
		}
		if len(q) > 0 {
			list = append(list, definitions.Quotas{QuotaScope: definitions.DescribeScope(scope), Limits: definitions.Limits(q)})
		}
	})
	return list
}

// destinationKey identifies a queue or topic.
type destinationKey struct{ vhost, name string }
