package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller"
)

// OrphanObjects gives new owners to the bindings, queues, policies, exchange logs and routes of a user who is being
// deleted or disabled. access.Departure chooses the owners. OrphanObjects is a users.Orphaner.
func OrphanObjects(tx *controller.Tx, user *access.Departure) {
	put := func(tenant string, op catalog.Op) {
		tx.Lock(tenant) // so that op cannot overwrite a concurrent change of the object
		tx.Add(op)
	}

	tx.State.ExchangeLogs(func(l *catalog.ExchangeLog) {
		if owner := user.Transfer(l.Owner, l.Tenant); owner != l.Owner {
			next := *l
			next.Owner = owner
			put(l.Tenant, catalog.PutExchangeLog{Log: next})
		}
	})

	tx.State.Bindings(func(b *catalog.Binding) {
		if user.Deletes(b.Author) {
			next := *b
			next.Author = user.Binding(b.Author, b.Tenant, b.Binding, b.ByRule)
			put(b.Tenant, catalog.PutBinding{Binding: next})
		}
	})

	tx.State.Policies(func(p *kernel.Policy) {
		if user.Deletes(p.Author) {
			next := *p
			next.Author = user.Declarer(p.Author, p.Tenant)
			put(p.Tenant, catalog.PutPolicy{Policy: next})
		}
	})

	tx.State.Topics(func(t *kernel.Topic) {
		if next, changed := orphanTopic(tx.State, t, user); changed {
			put(t.Tenant, catalog.PutTopic{Topic: *next})
		}
	})

	tx.State.ShareGroups(func(g *catalog.ShareGroup) {
		if next, changed := orphanGroup(g, user); changed {
			put(g.Address.Tenant, catalog.PutShareGroup{Group: *next})
		}
	})
}

// orphanTopic returns a copy of t in which the user is no longer the creator of the topic or the declarer of its
// queue. If t needs no change, the result is nil and false.
func orphanTopic(state *catalog.State, t *kernel.Topic, user *access.Departure) (_ *kernel.Topic, changed bool) {
	queue := orphanQueue(t.Queue, t.Tenant, user)
	isCreator := user.Deletes(kernel.NewOwner(t.Creator))
	if queue == t.Queue && !isCreator {
		return nil, false
	}
	if _, runs := state.Process(t.Location.Process); t.Volatile() && !runs { // the topic is about to be deleted
		return nil, false
	}

	next := *t
	next.Queue = queue
	if isCreator {
		next.Creator = ""
	}
	return &next, true
}

// orphanGroup returns a copy of g with the next owners of the share group, its queue and its route. If g needs no
// change, the result is nil and false.
func orphanGroup(g *catalog.ShareGroup, user *access.Departure) (_ *catalog.ShareGroup, changed bool) {
	tenant := g.Address.Tenant
	queue, creator, route := orphanQueue(g.Queue, tenant, user), user.Declarer(g.Creator, tenant), g.Route
	if route != nil {
		if owner := user.Transfer(route.Owner, tenant); owner != route.Owner {
			route = new(*route)
			route.Owner = owner
		}
	}
	if queue == g.Queue && creator == g.Creator && route == g.Route {
		return nil, false
	}

	next := *g
	next.Queue = queue
	next.Creator = creator
	next.Route = route
	return &next, true
}

// orphanQueue returns q, which may be nil, or a copy with the next declarer.
func orphanQueue(q *kernel.Queue, tenant string, user *access.Departure) *kernel.Queue {
	if q == nil || !user.Deletes(q.Declarer) {
		return q
	}
	next := *q
	next.Declarer = user.Declarer(q.Declarer, tenant)
	return &next
}

// holdOwner makes a change that gives an object to c's user conflict with a concurrent deletion of that user.
// Otherwise OrphanObjects could miss the new object. holdOwner returns CodeAccessRefused if the user is gone.
func (ch *change) holdOwner(c *Client) error {
	if c.operator || c.grant.Load() != nil {
		return nil
	}

	ch.tx.RLock(users.OwnerLock(c.identity.User))
	if _, ok := ch.state.User(c.identity.User); !ok {
		return noAccess(c.identity)
	}
	return nil
}
