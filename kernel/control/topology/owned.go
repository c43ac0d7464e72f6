package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Stop is an object that a change of permissions stops, wholly or for some messages.
type Stop struct {
	Tenant string
	Kind   string // binding, exchange_log, queue, route or shovel
	Name   string
	User   string // its owner
	Effect string // a clause, such as "stops: ..."
}

// BindingName returns the name of a binding in a Stop. The name includes the source exchange, unless that is
// kernel.ExchangeTopic.
func BindingName(b *kernel.Binding) string {
	switch {
	case b.Exchange == kernel.ExchangeTopic:
		return b.Key + " -> " + b.Queue
	case b.Key == "":
		return b.Exchange + " -> " + b.Queue
	}
	return b.Exchange + ": " + b.Key + " -> " + b.Queue
}

// Stops lists the bindings, exchange logs, routes and dead letters that work with the current permissions, but
// not with those of after.
func (s *Service) Stops(after *access.Directory) (list []Stop) {
	now, state := s.view.Directory(), s.view.State()
	// compare adds an object if its owner loses a right.
	compare := func(stop Stop, decide func(*access.Directory) access.Decision) bool {
		d := decide(after)
		lost := !d.Allowed && decide(now).Allowed
		if lost {
			stop.Effect += ": it needs " + d.Explain()
			list = append(list, stop)
		}
		return lost
	}

	state.Bindings(func(b *catalog.Binding) {
		if b.Author == kernel.Unrestricted {
			return
		}

		author := func(dir *access.Directory) access.Author {
			return dir.Author(now.DepartureTo(dir, b.Author).Binding(b.Author, b.Tenant, b.Binding, b.ByRule), b.Tenant)
		}
		stop := Stop{b.Tenant, "binding", BindingName(&b.Binding), b.Author.User(), "stops"}
		if !compare(stop, func(dir *access.Directory) access.Decision { return author(dir).PartOfBinding(b.Binding, b.ByRule) }) {
			stop.Effect = "skips messages"
			compare(stop, func(dir *access.Directory) access.Decision { return author(dir).Binding(b.Binding, b.ByRule) })
		}
	})

	state.ExchangeLogs(func(l *catalog.ExchangeLog) {
		stop := Stop{l.Tenant, "exchange_log", l.Exchange, l.Owner.User(), "stops"}
		rights := func(dir *access.Directory) *access.Rights {
			return dir.OwnerRights(now.DepartureTo(dir, l.Owner).Transfer(l.Owner, l.Tenant), l.Tenant, "")
		}
		stores := func(dir *access.Directory) access.Decision { return rights(dir).ExchangeLog(l.Exchange, l.Topic) }
		if !compare(stop, stores) && stores(after).Allowed && l.Exchange == kernel.ExchangeTopic {
			stop.Effect = "skips messages"
			compare(stop, func(dir *access.Directory) access.Decision { return rights(dir).MQTT(kernel.Read, "#") })
		}
	})

	state.ShareGroups(func(g *catalog.ShareGroup) {
		topic, _ := state.TopicByID(g.Topic)
		tenant, ok := s.view.Tenant(g.Address.Tenant)
		if r := g.Route; ok && r != nil {
			next := s.ActorIn(after, tenant, now.DepartureTo(after, r.Owner).Transfer(r.Owner, r.Tenant))
			if err := next.AllowRunningRoute(r); err != nil && s.Actor(tenant, r.Owner).AllowRunningRoute(r) == nil {
				list = append(list, Stop{r.Tenant, "route", r.Name, r.Owner.User(), "stops: " + err.Error()})
			}
		} else if limits := s.view.Limits(topic, g); limits != nil && limits.DeadLetter {
			owner, _ := shareGroup{topic: topic, ShareGroup: g}.deadLetterOwner()
			stop := Stop{g.Address.Tenant, "queue", metacache.QueueName(g.Address), owner.User(), "keeps or skips dead letters"}
			compare(stop, func(dir *access.Directory) access.Decision { return s.decideDeadLetters(dir, g.Address, limits) })
		}
	})
	return list
}

// decideDeadLetters decides whether permissions let a group's dead letters go to the exchange and key in its limits. It
// cannot check the destinations that depend on bindings or on a message's own key, which are known only during routing.
func (s *Service) decideDeadLetters(dir *access.Directory, addr kernel.ShareGroupAddress, limits *kernel.Limits) access.Decision {
	from, d := s.deadLetterSender(dir, addr, limits.DeadLetterAuthor)
	switch key := limits.DeadLetterKey; {
	case !d.Allowed:
		return d
	case limits.DeadLetterExchange == kernel.ExchangeDefault && key != nil:
		return from.limits().UnlessQueueDenied(kernel.OpWrite, *key)
	case limits.DeadLetterExchange == kernel.ExchangeDefault:
		return d
	case limits.DeadLetterExchange != kernel.ExchangeTopic:
		return from.limits().UnlessExchangeDenied(kernel.OpWrite, limits.DeadLetterExchange)
	case key != nil:
		return from.Rights.RoutingKey(kernel.ExchangeTopic, *key)
	}
	return from.Rights.MQTT(kernel.Write, "#")
}
