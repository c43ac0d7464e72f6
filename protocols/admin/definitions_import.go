package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// definitions is a definitions file exported by Trivium or RabbitMQ.
type definitions struct {
	Users       []userBody            `json:"users"`
	VHosts      []vhostImport         `json:"vhosts"`
	Permissions []permissionInfo      `json:"permissions"`
	Topics      []topicPermissionInfo `json:"topic_permissions"`
	Policies    []policyImport        `json:"policies"`
	Parameters  []parameterImport     `json:"parameters"`
	Globals     []globalParameter     `json:"global_parameters"`
	Queues      []queueImport         `json:"queues"`
	Exchanges   []exchangeImport      `json:"exchanges"`
	Bindings    []bindingImport       `json:"bindings"`
}

type vhostImport struct {
	Name string `json:"name"`
	vhostBody
	Metadata vhostBody `json:"metadata"`
	Limits   any       `json:"limits"`
}

type queueImport struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	queueBody
}

type exchangeImport struct {
	Name  string `json:"name"`
	VHost string `json:"vhost"`
	exchangeBody
}

type bindingImport struct {
	Source      string    `json:"source"`
	VHost       string    `json:"vhost"`
	Destination string    `json:"destination"`
	Type        string    `json:"destination_type"`
	Key         string    `json:"routing_key"`
	Arguments   jsonTable `json:"arguments"`
}

// identityParameters are the global parameters that identify a cluster. An import ignores
// them.
var identityParameters = []string{"cluster_name", "internal_cluster_id", "cluster_tags"}

// importDefinitions is POST /api/definitions. It overwrites users, permissions and
// policies, and leaves other existing objects unchanged. If validation fails, it changes
// nothing.
func importDefinitions(c *call) error { return c.importAll("") }

// importVHost is POST /api/definitions/{vhost}.
func importVHost(c *call) error { return c.importAll(c.args[0]) }

func (c *call) importAll(vhost string) error {
	var d definitions
	release, err := c.readLarge(&d)
	if err != nil {
		return err
	}
	defer release()
	if vhost != "" {
		d.restrictTo(vhost)
	}
	auditOf(c.r).add(fields{"vhosts": len(d.VHosts), "queues": len(d.Queues), "exchanges": len(d.Exchanges), "bindings": len(d.Bindings)})
	i := importer{c: c, d: &d, conns: map[string]*broker.Conn{}}
	defer i.close()
	if err := i.prepare(); err != nil {
		return err
	}
	if err := i.apply(c.r.Context()); err != nil {
		return err
	}
	return c.noContent()
}

// restrictTo moves all objects to vhost and drops those that are not specific to a virtual
// host.
func (d *definitions) restrictTo(vhost string) {
	d.Users, d.VHosts, d.Permissions, d.Topics, d.Globals = nil, nil, nil, nil, nil
	for i := range d.Queues {
		d.Queues[i].VHost = vhost
	}
	for i := range d.Exchanges {
		d.Exchanges[i].VHost = vhost
	}
	for i := range d.Bindings {
		d.Bindings[i].VHost = vhost
	}
	for i := range d.Policies {
		d.Policies[i].VHost = vhost
	}
	for i := range d.Parameters {
		d.Parameters[i].VHost = vhost
	}
}

// importer validates and applies definitions.
type importer struct {
	c         *call
	d         *definitions
	users     []access.UserSpec
	policies  []kernel.Policy
	queues    []broker.QueueSpec // by index of d.Queues
	exchanges []kernel.Exchange
	bindings  []kernel.Binding
	conns     map[string]*broker.Conn // by tenant
}

// prepare validates the definitions before the first change is made.
func (i *importer) prepare() error {
	d := i.d
	for _, g := range d.Globals {
		if !slices.Contains(identityParameters, g.Name) {
			return badRequest(fmt.Sprintf("the global parameter '%s' is not supported", g.Name))
		}
	}
	for _, u := range d.Users {
		spec, err := u.spec(u.Name)
		if err != nil {
			return withObject("user", u.Name, err)
		}
		i.users = append(i.users, spec)
	}
	for _, v := range d.VHosts {
		if err := v.check(); err != nil {
			return withObject("vhost", v.Name, err)
		}
		if err := v.Metadata.check(); err != nil {
			return withObject("vhost", v.Name, err)
		}
		if list, ok := v.Limits.([]any); v.Limits != nil && (!ok || len(list) > 0) {
			return withObject("vhost", v.Name, badRequest("limits are not supported"))
		}
	}
	if err := i.preparePolicies(); err != nil {
		return err
	}
	if err := i.prepareTopology(); err != nil {
		return err
	}
	return i.checkReferences()
}

func (i *importer) prepareTopology() error {
	s := i.c.s
	for n := range i.d.Queues {
		q := &i.d.Queues[n]
		spec, err := s.newQueue(q.VHost, q.Name, &q.queueBody)
		if err != nil {
			return withObject("queue", q.Name, err)
		}
		i.queues = append(i.queues, spec)
	}
	for n := range i.d.Exchanges {
		x, err := s.newExchange(i.d.Exchanges[n].Name, &i.d.Exchanges[n].exchangeBody)
		if err != nil {
			return withObject("exchange", i.d.Exchanges[n].Name, err)
		}
		i.exchanges = append(i.exchanges, x)
	}
	for _, b := range i.d.Bindings {
		args, err := s.cfg.Mapper.Arguments(b.Arguments)
		if err != nil {
			return withObject("binding", b.Destination, err)
		}
		if b.Type != "queue" && b.Type != "exchange" {
			return withObject("binding", b.Destination, badRequest("destination_type must be queue or exchange"))
		}
		i.bindings = append(i.bindings, kernel.Binding{
			Exchange: b.Source, Queue: b.Destination, Key: b.Key, Arguments: args, ToExchange: b.Type == "exchange",
		})
	}
	return nil
}

// withObject prefixes err with the kind and name of the object that caused it.
func withObject(kind, name string, err error) error {
	if r, ok := errors.AsType[*apiError](err); ok {
		return &apiError{r.status, r.kind, fmt.Sprintf("%s '%s': %s", kind, name, r.reason)}
	}
	if e, ok := errors.AsType[*kernel.Error](err); ok && e.Name != name {
		return kernel.Errorf(e.Code, kind, name, "%s '%s': %s", kind, name, e.Error())
	}
	return err
}

// apply creates the objects in dependency order.
func (i *importer) apply(ctx context.Context) error {
	node, audit := i.c.s.node, auditOf(i.c.r)
	for _, u := range i.users {
		if err := node.PutUser(ctx, u); err != nil {
			return withObject("user", u.Name, err)
		}
		audit.write("user.set", userFields(&u))
	}
	for _, v := range i.d.VHosts {
		if node.HasTenant(v.Name) {
			continue
		}
		t := kernel.Tenant{Name: v.Name, Description: v.Description, Tags: v.Tags}
		if t.Description == "" && len(t.Tags) == 0 {
			t.Description, t.Tags = v.Metadata.Description, v.Metadata.Tags
		}
		if err := node.PutTenant(ctx, t); err != nil {
			return withObject("vhost", v.Name, err)
		}
	}
	for _, p := range i.d.Permissions {
		perm := kernel.Permission{Tenant: p.VHost, User: p.User, Configure: p.Configure, Write: p.Write, Read: p.Read}
		if err := node.PutPermission(ctx, perm); err != nil {
			return withObject("permission", p.User, err)
		}
		audit.write("permission.set", permissionFields(&perm))
	}
	for _, p := range i.d.Topics {
		tp := kernel.TopicPermission{Tenant: p.VHost, User: p.User, Exchange: p.Exchange, Write: p.Write, Read: p.Read}
		if err := node.PutTopicPermission(ctx, tp); err != nil {
			return withObject("topic permission", p.User, err)
		}
		audit.write("topic_permission.set", topicPermissionFields(&tp))
	}
	if err := i.applyPolicies(ctx); err != nil {
		return err
	}
	return i.applyTopology(ctx)
}

func (i *importer) applyTopology(ctx context.Context) error {
	node := i.c.s.node
	for n, spec := range i.queues {
		vhost := i.d.Queues[n].VHost
		if _, ok := node.QueueStatus(vhost, spec.Name); ok {
			continue
		}
		conn, err := i.conn(vhost)
		if err != nil {
			return withObject("queue", spec.Name, err)
		}
		if _, err := conn.DeclareQueue(ctx, spec); err != nil {
			return withObject("queue", spec.Name, err)
		}
	}
	for n, x := range i.exchanges {
		vhost := i.d.Exchanges[n].VHost
		if _, ok := node.Exchange(vhost, x.Name); ok {
			continue
		}
		conn, err := i.conn(vhost)
		if err != nil {
			return withObject("exchange", x.Name, err)
		}
		if err := conn.DeclareExchange(ctx, x); err != nil {
			return withObject("exchange", x.Name, err)
		}
	}
	for n, b := range i.bindings {
		conn, err := i.conn(i.d.Bindings[n].VHost)
		if err != nil {
			return withObject("binding", b.Queue, err)
		}
		if err := conn.Bind(ctx, b); err != nil {
			return withObject("binding", b.Queue, err)
		}
	}
	return nil
}

// conn returns a broker connection to vhost, which stays open until the import ends.
func (i *importer) conn(vhost string) (*broker.Conn, error) {
	if conn, ok := i.conns[vhost]; ok {
		return conn, nil
	}
	conn, err := i.c.connectAsOperator(vhost)
	if err == nil {
		i.conns[vhost] = conn
	}
	return conn, err
}

func (i *importer) close() {
	for _, conn := range i.conns {
		conn.Close()
	}
}

// sections are the top-level keys that an import accepts. Some only describe the file's
// origin and are ignored.
var sections = []string{
	"users", "vhosts", "permissions", "topic_permissions", "policies", "parameters", "global_parameters", "queues", "exchanges", "bindings",
	"rabbit_version", "rabbitmq_version", "rabbitmq_definition_format", "product_name", "product_version", "explanation",
	"original_vhost_name", "original_cluster_name", "description", "metadata",
}

// ignored discards a JSON value.
type ignored struct{}

// UnmarshalJSON implements json.Unmarshaler.
func (*ignored) UnmarshalJSON([]byte) error { return nil }

// UnmarshalJSON implements json.Unmarshaler. It rejects unknown sections.
func (d *definitions) UnmarshalJSON(b []byte) error {
	var members map[string]ignored
	if err := json.Unmarshal(b, &members); err != nil {
		return err
	}
	var unknown []string
	for name := range members {
		if !slices.Contains(sections, name) {
			unknown = append(unknown, fmt.Sprintf("'%.40s'", name))
		}
	}
	if len(unknown) > 0 {
		slices.Sort(unknown)
		return fmt.Errorf("unsupported sections in definitions: %s", strings.Join(unknown[:min(len(unknown), 20)], ", "))
	}
	type plain definitions
	return json.Unmarshal(b, (*plain)(d))
}

// objectKey identifies a queue or exchange.
type objectKey struct{ vhost, name string }

// validator tracks the objects that will exist at each step of an import.
type validator struct {
	i         *importer
	vhosts    map[string]bool // in the definitions
	users     map[string]bool
	queues    map[objectKey]bool
	exchanges map[objectKey]kernel.ExchangeType
}

// checkReferences validates names, and checks that every referenced object exists or is
// part of the definitions.
func (i *importer) checkReferences() error {
	w := validator{i, map[string]bool{}, map[string]bool{}, map[objectKey]bool{}, map[objectKey]kernel.ExchangeType{}}
	for _, v := range i.d.VHosts {
		if err := kernel.CheckName("tenant", v.Name); err != nil {
			return withObject("vhost", v.Name, err)
		}
		w.vhosts[v.Name] = true
	}
	for n := range i.users {
		if err := i.users[n].Check(); err != nil {
			return withObject("user", i.users[n].Name, err)
		}
		w.users[i.users[n].Name] = true
	}
	for _, check := range []func() error{w.permissions, w.policies, w.topology, w.bindings} {
		if err := check(); err != nil {
			if kernel.CodeOf(err) == kernel.CodeAccessRefused { // a reserved name, not a permission problem
				return badRequest(err.Error())
			}
			return err
		}
	}
	return nil
}

// vhost checks that a virtual host will exist.
func (w *validator) vhost(name string) error {
	if w.vhosts[name] || w.i.c.s.node.HasTenant(name) {
		return nil
	}
	return badRequest(fmt.Sprintf("no vhost '%s'", name))
}

func (w *validator) user(name string) error {
	if w.users[name] {
		return nil
	}
	if _, err := w.i.c.s.node.User(name); err != nil {
		return badRequest(fmt.Sprintf("no user '%s'", name))
	}
	return nil
}

// grant checks a permission or a topic permission.
func (w *validator) grant(kind, user, vhost string, patterns ...string) error {
	err := w.user(user)
	if err == nil {
		err = w.vhost(vhost)
	}
	if err == nil {
		err = access.CheckPatterns(patterns...)
	}
	if err != nil {
		return withObject(kind, user, err)
	}
	return nil
}

func (w *validator) permissions() error {
	for _, p := range w.i.d.Permissions {
		if err := w.grant("permission", p.User, p.VHost, p.Configure, p.Write, p.Read); err != nil {
			return err
		}
	}
	for _, p := range w.i.d.Topics {
		if err := w.grant("topic permission", p.User, p.VHost, p.Write, p.Read); err != nil {
			return err
		}
		if err := kernel.CheckName("exchange", p.Exchange); err != nil {
			return withObject("topic permission", p.User, err)
		}
	}
	return nil
}

func (w *validator) policies() error {
	for n := range w.i.policies {
		p := &w.i.policies[n]
		if err := w.vhost(p.Tenant); err != nil {
			return withObject("policy", p.Name, err)
		}
	}
	return nil
}

func (w *validator) topology() error {
	node := w.i.c.s.node
	for n := range w.i.queues {
		name, vhost := w.i.queues[n].Name, w.i.d.Queues[n].VHost
		if err := w.vhost(vhost); err != nil {
			return withObject("queue", name, err)
		}
		w.queues[objectKey{vhost, name}] = true
		if _, ok := node.QueueStatus(vhost, name); ok {
			continue
		}
		if err := checkQueueName(vhost, name); err != nil {
			return withObject("queue", name, err)
		}
	}
	for n := range w.i.exchanges {
		x, vhost := &w.i.exchanges[n], w.i.d.Exchanges[n].VHost
		if err := w.vhost(vhost); err != nil {
			return withObject("exchange", x.Name, err)
		}
		if _, ok := w.exchange(vhost, x.Name); ok {
			continue
		}
		if err := broker.CheckExchange(x); err != nil {
			return withObject("exchange", x.Name, err)
		}
		w.exchanges[objectKey{vhost, x.Name}] = x.Type
	}
	return nil
}

func checkQueueName(vhost, name string) error {
	if isShare(name) {
		_, _, err := kernel.ParseShare(vhost, name)
		return err
	}
	return kernel.CheckNewName("queue", name)
}

// exchange returns the type of an exchange, if it will exist.
func (w *validator) exchange(vhost, name string) (kernel.ExchangeType, bool) {
	if kind, ok := w.exchanges[objectKey{vhost, name}]; ok {
		return kind, true
	}
	if x, ok := w.i.c.s.node.Exchange(vhost, name); ok {
		return x.Type, true
	}
	return broker.PredeclaredExchange(name)
}

func (w *validator) bindings() error {
	for n := range w.i.bindings {
		b, vhost := &w.i.bindings[n], w.i.d.Bindings[n].VHost
		if err := w.binding(vhost, b); err != nil {
			return withObject("binding", b.Queue, err)
		}
	}
	return nil
}

func (w *validator) binding(vhost string, b *kernel.Binding) error {
	if err := w.vhost(vhost); err != nil {
		return err
	}
	kind, ok := w.exchange(vhost, b.Exchange)
	if !ok {
		return badRequest(fmt.Sprintf("no exchange '%s' in vhost '%s'", b.Exchange, vhost))
	}
	if err := broker.CheckBinding(kind, b); err != nil {
		return err
	}
	if b.ToExchange {
		if _, ok := w.exchange(vhost, b.Queue); !ok {
			return badRequest(fmt.Sprintf("no exchange '%s' in vhost '%s'", b.Queue, vhost))
		}
		return nil
	}
	if w.queues[objectKey{vhost, b.Queue}] {
		return nil
	}
	if _, _, err := w.i.c.s.node.TopicStatus(vhost, b.Queue, kernel.Plain); err != nil {
		return badRequest(fmt.Sprintf("no queue '%s' in vhost '%s'", b.Queue, vhost))
	}
	return nil
}
