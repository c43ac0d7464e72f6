package definitions

import (
	"cmp"
	"context"
	"reflect"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Applying a Comparison takes many commits, and may be interrupted after any of them. Clients keep working meanwhile.
// The steps are ordered so that no state in between allows or discards what neither the cluster nor the file does, and
// so that a replacement exists before what it replaces is deleted:
//
//  1. Add the new restrictions: revocations, topic permissions and denials. If an administrator is demoted, give the
//     new ones their tag.
//  2. Create and update all objects. Rules keep their old denials, and users their old roles. All policies of a tenant,
//     including the pruned ones, change in one commit after the targets of dead letters. The settings of a log change
//     before that commit, unless they rely on a new policy.
//  3. Delete what else is pruned, except restrictions. Pruned rules and roles are reduced to their denials.
//  4. Take the old roles from users.
//  5. Remove the old denials, and delete the pruned restrictions.
//
// Nothing records the progress. After an interruption, a new comparison finds the changes that remain.

// draft holds the objects that a Plan writes, and the policies that it deletes.
type draft struct {
	File
	dropped []catalog.DropPolicy
}

// add adds a copy of the struct that value points to.
func (d *draft) add(k *kind, value any) {
	list := field(&d.File, k.section)
	list.Set(reflect.Append(list, reflect.ValueOf(value).Elem()))
}

// addChange adds a creation, an update or the deletion of a policy. It ignores other deletions.
func (d *draft) addChange(change *Change) {
	if change.Action != Delete {
		d.add(change.id.kind, change.want.value)
	} else if p, ok := change.have.value.(*policyEntry); ok {
		d.dropped = append(d.dropped, catalog.DropPolicy{Tenant: p.VHost, Name: p.Name, Operator: bool(p.Operator)})
	}
}

// write validates the objects of a step like those of an import, and writes them.
func (c *Changes) write(ctx context.Context, w *writer, d *draft) {
	switch p := newPlan(c.b, d, true); {
	case w.err != nil:
	case len(p.problems) > 0:
		w.err = kernel.NewError(kernel.CodePrecondition, "the cluster has changed since the comparison: %v", p.Refusal())
	default:
		w.err = p.Apply(ctx, w.Importer)
	}
}

// steps holds the objects that each step writes.
type steps struct {
	restrict, add, reduce, takeRoles, lift draft
	paused                                 []inVHost[string] // existing queues
}

// Apply makes the changes, or none if Refusal returns an error. After another error some may have been made, and
// applying a new comparison makes the rest.
func (c *Changes) Apply(ctx context.Context, by Importer) error {
	if err := c.Refusal(); err != nil {
		return invalid(err.Error())
	}

	var s steps
	for i := range c.Changes {
		s.schedule(&c.Changes[i])
	}
	for _, u := range c.successors {
		s.scheduleSuccessor(u)
	}

	w := newWriter(by)
	defer w.close()

	c.write(ctx, w, &s.restrict)
	declareAll(ctx, w, s.paused, pauseQueue)
	c.writeLogs(ctx, w, true)
	c.write(ctx, w, &s.add)
	c.writeLogs(ctx, w, false)
	c.delete(ctx, w, shovelKind, routeKind, bindingKind, userKind, permissionKind)
	c.write(ctx, w, &s.reduce)
	c.write(ctx, w, &s.takeRoles)
	c.write(ctx, w, &s.lift)
	c.delete(ctx, w, roleKind, topicPermissionKind)
	return w.err
}

// schedule adds what a change writes to the steps.
func (s *steps) schedule(change *Change) {
	switch k := change.id.kind; {
	case k == roleKind:
		scheduleRules(s, change, func(v *Role) *[]Rule { return &v.Permissions }, roleWithDenials)
	case k == mqttRulesKind:
		scheduleRules(s, change, func(v *MQTTPermission) *[]MQTTRule { return &v.Rules }, withDenials)
	case k == aclsKind:
		scheduleRules(s, change, func(v *UserACLs) *[]ACL { return &v.Rules }, withDenials)
	case k == userKind && change.Action != Delete:
		s.scheduleUser(valueOf[userEntry](change.have), *valueOf[userEntry](change.want))
	case change.differs("paused"):
		s.paused = append(s.paused, inVHost[string]{change.VHost, change.Name})
	case change.Action == Create && (k == vhostKind || k == revocationKind || k == topicPermissionKind):
		s.restrict.addChange(change) // a restriction needs its tenant
	default:
		s.add.addChange(change)
	}
}

// scheduleUser creates a new user in the first step, because topic permissions need the user to exist. The user gets
// roles only in the second step, once those restrictions are in place. An existing user keeps the old roles until the
// step takeRoles.
func (s *steps) scheduleUser(old *userEntry, next userEntry) {
	onlyRoles := &userEntry{Name: next.Name, UserSettings: UserSettings{Roles: next.Roles}}
	if old == nil {
		if len(*next.Roles) > 0 {
			s.add.add(userKind, onlyRoles)
		}
		next.Roles = nil
		s.restrict.add(userKind, &next)
		return
	}

	if slices.ContainsFunc(*old.Roles, func(role string) bool { return !slices.Contains(*next.Roles, role) }) {
		next.Roles = new(slices.Concat(*next.Roles, *old.Roles))
		s.takeRoles.add(userKind, onlyRoles)
	}
	s.add.add(userKind, &next)
}

// scheduleSuccessor makes a user an administrator in the first step. Roles and users change in separate commits, and an
// interruption between them could otherwise leave no administrator. The user has the tag itself until it has its roles.
func (s *steps) scheduleSuccessor(u userEntry) {
	tags := *cmp.Or(u.Tags, &Tags{})
	if !slices.Contains(tags, kernel.TagAdministrator) {
		s.takeRoles.add(userKind, &userEntry{Name: u.Name, UserSettings: UserSettings{Tags: &tags}})
		u.Tags = new(append(Tags{kernel.TagAdministrator}, tags...))
	}
	u.Roles = nil
	s.restrict.add(userKind, &u)
}

// scheduleRules writes a list of rules, in which grants and denials are mixed, in up to three steps. It first adds the
// new denials, then writes the new rules together with the old denials, and finally removes the old denials. rules
// selects the list of an object, and merge returns base plus the denials of other.
func scheduleRules[V, T any](s *steps, change *Change, rules func(*V) *[]T, merge func(base, other []T) []T) {
	write := func(step *draft, v V, list []T) {
		*rules(&v) = list
		step.add(change.id.kind, &v)
	}
	have, want := valueOf[V](change.have), valueOf[V](change.want)
	old := *rules(cmp.Or(have, new(V)))

	if want == nil {
		write(&s.reduce, *have, merge(nil, old))
		if change.id.kind != roleKind {
			write(&s.lift, *have, []T{})
		}
		return
	}

	next := *rules(want)
	if restricted := merge(old, next); len(elements(restricted)) > len(elements(old)) {
		write(&s.restrict, *cmp.Or(have, want), restricted)
	}
	retained := merge(next, old)
	write(&s.add, *want, retained)
	if len(elements(retained)) > len(elements(next)) {
		write(&s.lift, *want, next)
	}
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

// writeLogs changes the settings of logs, which an import leaves as they are.
func (c *Changes) writeLogs(ctx context.Context, w *writer, onlyEarly bool) {
	var list []inVHost[*logChange]
	for id, l := range c.logs {
		if l.isEarly || !onlyEarly {
			list = append(list, inVHost[*logChange]{id.vhost, l})
		}
	}
	declareAll(ctx, w, list, func(conn *broker.Conn, l *logChange) error {
		return withObject("topic", l.next.Name, l.write(conn))
	})
}

// delete makes the deletions of some kinds, one kind after the other.
func (c *Changes) delete(ctx context.Context, w *writer, ofKinds ...*kind) {
	for _, k := range ofKinds {
		for _, change := range c.Changes {
			if change.Action == Delete && change.id.kind == k {
				w.commit(ctx, k.name, change.Name, func() error { return c.deleteObject(ctx, w, change.have) })
			}
		}
	}
}

func (c *Changes) deleteObject(ctx context.Context, w *writer, o *object) error {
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
		details["name"], details["exchange"] = o.user, o.text("exchange")
		action, err = "topic_permission.delete", c.b.DropTopicPermission(ctx, o.vhost, o.user, o.text("exchange"))
	case shovelKind:
		action, err = "shovel.delete", c.b.Shovels.Delete(ctx, o.vhost, o.name)
	case routeKind:
		action, err = "route.delete", w.withConn(o.vhost, func(conn *broker.Conn) error { return conn.DeleteRoute(o.name) })
	case bindingKind: // the connection writes the audit entry
		err = w.withConn(o.vhost, func(conn *broker.Conn) error { return c.unbind(ctx, conn, o) })
	}

	if err == nil && action != "" {
		w.record(action, details)
	} else if kernel.CodeOf(err) == kernel.CodeNotFound { // a user is deleted with its permissions
		return nil
	}
	return err
}

// unbind deletes the stored bindings that an object describes. Their arguments may have types that JSON lacks.
func (c *Changes) unbind(ctx context.Context, conn *broker.Conn, o *object) (err error) {
	v := valueOf[bindingEntry](o)
	c.b.View.State().BindingsTo(o.vhost, v.Destination, v.Type == "exchange", func(b *catalog.Binding) {
		if err == nil && b.Key == v.Key && describeBinding(&b.Binding).name() == o.name {
			err = conn.Unbind(ctx, b.Binding)
		}
	})
	return err
}
