package definitions

import (
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// replacement orders the changes of objects around the commit that changes their owners' rights.
//
// Objects normally follow that commit, so that they start with their final rights. But the commit would stop an unlisted
// object before its replacement exists, or let a pruned binding route messages that it never could. Such a pruned binding
// is a predecessor. If there is one, or such an unlisted shovel or route, the order is:
//
//  1. Write the objects that the commit does not affect, and those that may replace another. A new route or shovel
//     gets an owner without rights, so it only keeps its position or collects.
//  2. Delete the predecessors.
//  3. Commit the rights. Routes and exchange logs lose what their owners may not move, so they change in that commit too.
//  4. Write the affected objects.
type replacement struct {
	*Changes
	isNeeded bool

	changedUsers, changedRoles, droppedUsers map[string]bool
	before, after                            *access.Directory

	predecessors map[*object]bool
	replaced     map[objectID]bool // their kinds and tenants, with the source of a binding as the name
}

func newReplacement(c *Changes) *replacement {
	r := &replacement{
		Changes:      c,
		changedUsers: map[string]bool{},
		changedRoles: map[string]bool{},
		droppedUsers: map[string]bool{},
		before:       c.b.View.Directory(),
		after:        c.plan.after.Directory(),
		predecessors: map[*object]bool{},
		replaced:     map[objectID]bool{},
	}
	for _, user := range c.access[0].DroppedUsers {
		r.droppedUsers[user] = true
	}

	for _, change := range c.list {
		if change.id.kind == roleKind {
			r.changedRoles[change.Name] = true
		} else if change.isOfAccess() {
			r.changedUsers[change.holder()] = true
		}
	}
	for _, change := range c.list {
		if change.id.kind.owned {
			r.examine(&change)
		}
	}
	r.examineUnlisted()
	return r
}

// examineUnlisted lets new shovels and routes precede the commit if it may stop an unlisted one of their kind and tenant.
func (r *replacement) examineUnlisted() {
	hasNew := map[objectID]bool{} // by kind and tenant
	for _, change := range r.Changes.list {
		if change.Action == api.ActionCreate {
			hasNew[objectID{kind: change.id.kind, vhost: change.VHost}] = true
		}
	}

	for _, old := range r.unlistedTransfers() {
		if id := (objectID{kind: old.kind, vhost: old.vhost}); hasNew[id] && r.affects(old.text("user")) {
			r.isNeeded = true
			r.replaced[id] = true
		}
	}
}

// examine finds out whether the change of an object that has an owner must precede the commit.
func (r *replacement) examine(change *objectChange) {
	k, old := change.id.kind, change.have
	for _, o := range []*object{old, change.want} {
		if o != nil && change.Action != api.ActionDelete && r.droppedUsers[o.text("user")] { // the commit orphans only what it finds
			r.isNeeded = true
		}
	}

	switch {
	case old == nil || !r.affects(old.text("user")):
	case change.Action == api.ActionUpdate:
		r.isNeeded = r.isNeeded || k == routeKind || k == exchangeLogKind
	case k != bindingKind || r.changesBinding(old):
		r.isNeeded = true
		r.predecessors[old] = true
		r.replaced[objectID{k, old.vhost, old.text("source")}] = true
	}
}

// affects reports whether the commit may change the rights of an owner's user, which is empty for the operator.
func (r *replacement) affects(user string) bool {
	if user == "" {
		return false
	}

	hasChangedRole := kernel.IsExternal(user) && len(r.changedRoles) > 0
	if u, ok := r.before.User(user); ok {
		hasChangedRole = slices.ContainsFunc(u.Roles, func(role string) bool { return r.changedRoles[role] })
	}
	return hasChangedRole || r.changedUsers[user] || r.changedUsers[kernel.AnyUser]
}

// changesBinding reports whether the commit may change what a binding of an affected owner routes. A binding survives
// the loss of patterns and of its user.
func (r *replacement) changesBinding(o *object) bool {
	v := valueOf[bindingEntry](o)
	if r.droppedUsers[v.User] || bool(v.Orphaned) {
		return r.changedUsers[kernel.AnyUser]
	}

	routesAll := func(dir *access.Directory) bool {
		author := dir.Author(kernel.NewOwner(v.User), o.vhost)
		return author.Binding(kernel.Binding{Exchange: v.Source, Key: v.Key}, bool(v.ByRule)).Allowed
	}
	return kernel.IsExternal(v.User) || !routesAll(r.before) || !routesAll(r.after)
}

// follows reports whether an object gets its owner's final rights only by the commit.
func (r *replacement) follows(owner kernel.Owner) bool {
	return r.affects(owner.User()) && !r.droppedUsers[owner.User()]
}

// declare writes d, the deletions of the predecessors and the commit.
func (r *replacement) declare(ctx context.Context, w *writer, d *declarations) {
	var late declarations
	late.bindings = extract(&d.bindings, func(b inVHost[ownedBinding]) bool {
		return r.follows(b.object.author.Owner) && !r.replaced[objectID{bindingKind, b.vhost, b.object.Exchange}]
	})
	late.shovels = extract(&d.shovels, func(s inVHost[shovel.Spec]) bool {
		_, refusal := r.b.Shovels.Preview(s.object)
		startsEarly := r.mayReplace(s.object) && s.object.Source.Remote() && refusal == nil // only then does its source collect
		return r.follows(s.object.Owner) && !startsEarly
	})
	late.exchangeLogs = extract(&d.exchangeLogs, func(l inVHost[topology.ExchangeLogSpec]) bool {
		return r.follows(l.object.Owner)
	})
	late.routes = extract(&d.routes, func(route inVHost[kernel.TopicRoute]) bool { return r.follows(route.object.Owner) })

	for _, route := range late.routes {
		if r.creates(objectID{routeKind, route.vhost, route.object.Name}) {
			route.object.Owner = access.Orphan(route.object.Owner.User(), nil)
			d.routes = append(d.routes, route)
		}
	}

	r.plan.declare(ctx, w, d)
	r.prepare(ctx, w, &late)
	r.awaitNewShovels(ctx, w)
	r.deleteBindings(ctx, w, func(o *object) bool { return r.predecessors[o] })
	r.access[0].Objects = late.updateTransfers
	r.access[0].write(ctx, w, r.b)
	r.plan.declare(ctx, w, &late)
}

// mayReplace reports whether a shovel is new, and its tenant has a shovel that is replaced.
func (r *replacement) mayReplace(s shovel.Spec) bool {
	return r.creates(objectID{shovelKind, s.Tenant, s.Name}) && r.replaced[objectID{kind: shovelKind, vhost: s.Tenant}]
}

// prepare creates the queues and topics without which the late shovels and exchange logs would miss messages.
func (r *replacement) prepare(ctx context.Context, w *writer, late *declarations) {
	for _, s := range late.shovels {
		if _, refusal := r.plan.trial.After.Shovels.Preview(s.object); refusal == nil && r.mayReplace(s.object) {
			w.commit(ctx, "shovel", s.object.Name, func() error { return r.b.Shovels.Reserve(ctx, s.object) })
		}
	}

	for i, l := range late.exchangeLogs { // one at a time, because logs may share a topic
		if _, exists := r.b.View.State().Topic(l.vhost, kernel.Plain, l.object.Topic.Name); exists {
			continue
		}

		w.total++
		declareAll(ctx, w, late.exchangeLogs[i:i+1], func(c *broker.Conn, l topology.ExchangeLogSpec) error {
			return withObject("topic", l.Topic.Name, errorOf(c.CreateTopic(ctx, l.Topic)))
		})
	}
}

// extract removes the selected elements from a list and returns them. It does not modify the list's array.
func extract[T any](list *[]T, selects func(T) bool) (selected []T) {
	var rest []T
	for _, v := range *list {
		if selects(v) {
			selected = append(selected, v)
		} else {
			rest = append(rest, v)
		}
	}
	*list = rest
	return selected
}

// updateTransfers puts those routes and exchange logs of d that exist. A route must keep its topic.
func (d *declarations) updateTransfers(state *catalog.State, put func(tenant string, op catalog.Op)) {
	for _, route := range d.routes {
		if _, g := metacache.Lookup(state, route.object.Address()); g != nil && g.Route != nil {
			next := *g
			next.Route = &route.object
			put(route.vhost, catalog.PutShareGroup{Group: next})
		}
	}

	for _, l := range d.exchangeLogs {
		topic, hasTopic := state.Topic(l.vhost, kernel.Plain, l.object.Topic.Name)
		if old, ok := state.ExchangeLog(l.vhost, l.object.Exchange); ok && hasTopic && topic.Log {
			next := *old
			next.Topic = topic.Name
			next.Owner = l.object.Owner
			put(l.vhost, catalog.PutExchangeLog{Log: next})
		}
	}
}
