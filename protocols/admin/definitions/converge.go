package definitions

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// Applying a Comparison takes many commits, and may be interrupted after any of them. Clients keep working meanwhile.
// The steps are ordered so that no state in between allows what neither the cluster nor the file allowed, and so that a
// replacement exists before what it replaces is deleted:
//
//  1. Add the new restrictions: revocations, topic permissions and denials.
//  2. Create and update all objects. Rules keep their old denials, and users their old roles. The targets of dead
//     letters precede the policies.
//  3. Delete what is pruned, except restrictions. Pruned rules and roles are reduced to their denials.
//  4. Take the old roles from users.
//  5. Remove the old denials, and delete the pruned restrictions.
//
// Nothing records the progress. After an interruption, a new comparison finds the changes that remain.

// draft holds the objects that one step writes, by section.
type draft map[string][]fields

func (d draft) add(k *kind, definition fields) { d[k.section] = append(d[k.section], definition) }

// plan validates the objects like those of an import.
func (d draft) plan(b *Cluster) (*Plan, error) {
	var f File
	if err := Decode(json.RawMessage(jsonText(d)), &f); err != nil {
		return nil, err
	}
	return newPlan(b, &f, true), nil
}

// write writes the objects.
func (d draft) write(ctx context.Context, b *Cluster, by Importer) error {
	p, err := d.plan(b)
	if err != nil {
		return err
	}
	if len(p.problems) > 0 {
		return kernel.NewError(kernel.CodePrecondition, "the cluster has changed since the comparison: %v", p.Refusal())
	}
	return p.Apply(ctx, by)
}

// steps holds the objects that each step writes.
type steps struct{ restrict, add, reduce, takeRoles, lift draft }

// Apply makes the changes, or none if Refusal returns an error. After another error some may have been made, and
// applying a new comparison makes the rest.
func (c *Changes) Apply(ctx context.Context, by Importer) error {
	if err := c.Refusal(); err != nil {
		return invalid(err.Error())
	}

	s := steps{draft{}, draft{}, draft{}, draft{}, draft{}}
	for i := range c.Changes {
		c.schedule(&s, &c.Changes[i])
	}

	conns := importConns{by: &by, open: map[string]*broker.Conn{}}
	defer conns.close()

	for _, step := range []func() error{
		func() error { return s.restrict.write(ctx, c.b, by) },
		func() error { return c.updateInPlace(ctx, &conns) },
		func() error { return s.add.write(ctx, c.b, by) },
		func() error {
			return c.delete(ctx, &conns, shovelKind, routeKind, bindingKind, policyKind, operatorPolicyKind)
		},
		func() error { return c.delete(ctx, &conns, userKind, permissionKind) },
		func() error { return s.reduce.write(ctx, c.b, by) },
		func() error { return s.takeRoles.write(ctx, c.b, by) },
		func() error { return s.lift.write(ctx, c.b, by) },
		func() error { return c.delete(ctx, &conns, roleKind, topicPermissionKind) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// schedule adds what a change writes to the steps.
func (c *Changes) schedule(s *steps, change *Change) {
	k := change.id.kind
	switch {
	case k == roleKind:
		scheduleRules(s, change, "permissions", roleWithDenials)
	case k == mqttRulesKind:
		scheduleRules(s, change, "rules", withDenials[MQTTRule])
	case k == aclsKind:
		scheduleRules(s, change, "rules", withDenials[ACL])
	case change.Action == Delete:
	case k == userKind:
		scheduleUser(s, change)
	case change.Action == Update && (k == queueKind || k == topicKind): // see updateInPlace
	case change.Action == Create && (k == vhostKind || k == revocationKind || k == topicPermissionKind):
		s.restrict.add(k, change.definition()) // a restriction needs its tenant
	default:
		s.add.add(k, change.definition())
	}
}

// scheduleUser creates a new user in the first step, because topic permissions need the user to exist. The user gets
// roles only in the second step, once those restrictions are in place. An existing user keeps the old roles until the
// step takeRoles.
func scheduleUser(s *steps, change *Change) {
	final := change.definition()
	roles, givesRoles := change.want.state["roles"].([]string)
	onlyRoles := fields{"name": change.Name, "roles": roles}
	if change.Action == Create {
		s.restrict.add(userKind, with(final, "roles", nil))
		if len(roles) > 0 {
			s.add.add(userKind, onlyRoles)
		}
		return
	}

	old, _ := change.have.state["roles"].([]string)
	losesRole := givesRoles && slices.ContainsFunc(old, func(role string) bool { return !slices.Contains(roles, role) })
	if losesRole {
		final = with(final, "roles", slices.Concat(roles, old))
		s.takeRoles.add(userKind, onlyRoles)
	}
	s.add.add(userKind, final)
}

// scheduleRules writes a list of rules, in which grants and denials are mixed, in up to three steps. It first adds the
// new denials, then writes the new rules together with the old denials, and finally removes the old denials. merge
// returns base plus the denials of other.
func scheduleRules[T any](s *steps, change *Change, field string, merge func(base, other []T) []T) {
	k := change.id.kind
	var old []T
	if change.have != nil {
		old, _ = change.have.state[field].([]T)
	}

	if change.Action == Delete {
		s.reduce.add(k, change.have.definition(fields{field: merge(nil, old)}))
		if k != roleKind {
			s.lift.add(k, change.have.definition(fields{field: []T{}}))
		}
		return
	}

	final := change.definition()
	next, given := change.want.state[field].([]T)
	if !given {
		next = old
	}

	if restricted := merge(old, next); len(elements(restricted)) > len(elements(old)) {
		current := fields{}
		if change.have != nil {
			current = change.have.state
		}
		s.restrict.add(k, change.want.definition(with(current, field, restricted)))
	}
	if retained := merge(next, old); len(elements(retained)) > len(elements(next)) {
		s.add.add(k, with(final, field, retained))
		s.lift.add(k, final)
	} else {
		s.add.add(k, final)
	}
}

// with returns a copy of an object's fields in which the named field is set to value.
func with(given fields, name string, value any) fields {
	next := maps.Clone(given)
	next[name] = value
	return next
}

// withDenials returns the rules of base, followed by the denials of other that base lacks. The result is not nil.
func withDenials[T interface{ isDenial() bool }](base, other []T) []T {
	known := elements(base)
	merged := append([]T{}, base...)
	for _, rule := range other {
		if _, has := known[jsonText(rule)]; rule.isDenial() && !has {
			merged = append(merged, rule)
		}
	}
	return merged
}

// roleWithDenials is withDenials for the permissions of a role.
func roleWithDenials(base, other []Rule) []Rule {
	merged := append([]Rule{}, base...)
	for _, rule := range other {
		i := slices.IndexFunc(merged, func(r Rule) bool { return r.VHost == rule.VHost })
		if i < 0 && (hasDenial(rule.MQTT) || hasDenial(rule.ACLs)) {
			i = len(merged)
			merged = append(merged, Rule{VHost: rule.VHost})
		}
		if i >= 0 {
			merged[i].MQTT = withDenials(merged[i].MQTT, rule.MQTT)
			merged[i].ACLs = withDenials(merged[i].ACLs, rule.ACLs)
		}
	}
	return merged
}

// updateInPlace updates the queues and topics, which an import leaves as they are.
func (c *Changes) updateInPlace(ctx context.Context, conns *importConns) error {
	var updates []inVHost[*Change]
	for i := range c.Changes {
		if change := &c.Changes[i]; change.Action == Update && (change.id.kind == queueKind || change.id.kind == topicKind) {
			updates = append(updates, inVHost[*Change]{change.VHost, change})
		}
	}

	return declareAll(ctx, conns, updates, func(conn *broker.Conn, change *Change) error {
		if change.id.kind == queueKind {
			return withObject("queue", change.Name, conn.PauseQueue(change.Name, true))
		}
		return withObject("topic", change.Name, updateTopic(ctx, conn, change))
	})
}

func updateTopic(ctx context.Context, conn *broker.Conn, change *Change) error {
	// All settings change in one commit, so that a new cleanup policy never runs with the old retention.
	if err := conn.AlterConfig(ctx, topology.KindTopic, change.Name,
		kernel.ConfigUpdate{Changes: change.topicSettings()}); err != nil {
		return err
	}

	// This declares the topic, and resets an age that a queue's declaration has extended beyond the setting.
	var age *int64
	if change.differs("retention_ms") {
		age = new(change.want.state["retention_ms"].(int64))
	}
	if err := conn.UpdateTopic(change.Name, age); err != nil {
		return err
	}

	count, _ := change.want.state["partitions"].(Int)
	if t, ok := conn.Topic(change.Name); ok && t.Partitions < count.Int32() {
		return conn.AddPartitions(change.Name, count.Int32(), false)
	}
	return nil
}

// delete makes the deletions of some kinds, one kind after the other.
func (c *Changes) delete(ctx context.Context, conns *importConns, ofKinds ...*kind) error {
	for _, k := range ofKinds {
		var objects []*object
		for _, change := range c.Changes {
			if change.Action == Delete && change.id.kind == k {
				objects = append(objects, change.have)
			}
		}

		// Delete policies from the lowest priority upwards. Otherwise the queues of a deleted policy would fall to a
		// lower one that is about to be deleted too, and its limits would discard messages at once.
		slices.SortStableFunc(objects, func(a, b *object) int {
			return cmp.Or(cmp.Compare(priorityOf(a), priorityOf(b)), cmp.Compare(b.name, a.name))
		})

		for _, o := range objects {
			err := retry(ctx, func() error { return c.deleteObject(ctx, conns, o) })
			if err != nil && kernel.CodeOf(err) != kernel.CodeNotFound { // a user is deleted with its permissions
				return withObject(k.name, o.name, err)
			}
		}
	}
	return nil
}

func (c *Changes) deleteObject(ctx context.Context, conns *importConns, o *object) error {
	var action string
	var err error
	details := fields{"name": o.name}
	if o.vhost != "" {
		details["tenant"] = o.vhost
	}

	switch o.kind {
	case userKind:
		action, err = "user.delete", c.b.DropUser(ctx, o.name)
	case roleKind:
		action, err = "role.delete", c.b.DropRole(ctx, o.name)
	case permissionKind:
		action, err = "permission.delete", c.b.DropPermission(ctx, o.vhost, o.name)
	case topicPermissionKind:
		details["name"], details["exchange"] = o.text("user"), o.text("exchange")
		action, err = "topic_permission.delete", c.b.DropTopicPermission(ctx, o.vhost, o.text("user"), o.text("exchange"))
	case policyKind, operatorPolicyKind:
		action, err = "policy.delete", c.b.Topology.DropPolicy(ctx, o.vhost, o.kind == operatorPolicyKind, o.name)
	case shovelKind:
		action, err = "shovel.delete", c.b.Shovels.Delete(ctx, o.vhost, o.name)
	case routeKind:
		action, err = "route.delete", conns.do(o.vhost, func(conn *broker.Conn) error { return conn.DeleteRoute(o.name) })
	case bindingKind: // the connection writes the audit entry
		return conns.do(o.vhost, func(conn *broker.Conn) error { return c.unbind(ctx, conn, o) })
	}

	if err == nil {
		conns.by.record(action, details)
	}
	return err
}

// unbind deletes the stored bindings that an object describes. Their arguments may have types that JSON lacks.
func (c *Changes) unbind(ctx context.Context, conn *broker.Conn, o *object) error {
	for _, b := range c.b.Status.BindingsOf(o.vhost, o.text("destination")) {
		isSameRoute := b.Exchange == o.text("source") && b.Key == o.text("routing_key") && !b.ToExchange
		if isSameRoute && isSame(fieldtable.ObjectOf(b.Arguments), o.given["arguments"]) {
			if err := conn.Unbind(ctx, b); err != nil {
				return err
			}
		}
	}
	return nil
}
