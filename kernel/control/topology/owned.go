package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Stop is an object that does not work, wholly or for some messages.
type Stop struct {
	Tenant string
	Kind   string // binding, exchange_log, queue, route or shovel
	Name   string
	User   string // its owner
	Effect string // StopsWholly, or what it does with some messages
	Reason string
}

// StopsWholly is the Effect of an object that moves no message.
const StopsWholly = "stops"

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

// Stops lists the bindings, exchange logs, routes and dead letters whose owners lack a right.
func (s *Service) Stops() (list []Stop) {
	dir, state := s.view.Directory(), s.view.State()
	passes := func(stop Stop, effect string, d access.Decision) bool {
		if !d.Allowed {
			stop.Effect, stop.Reason = effect, "it needs "+d.Explain()
			list = append(list, stop)
		}
		return d.Allowed
	}

	state.Bindings(func(b *catalog.Binding) {
		if b.Author == kernel.Unrestricted {
			return
		}

		stop := Stop{Tenant: b.Tenant, Kind: "binding", Name: BindingName(&b.Binding), User: b.Author.User()}
		author := dir.Author(b.Author, b.Tenant)
		if passes(stop, StopsWholly, author.PartOfBinding(b.Binding, b.ByRule)) {
			passes(stop, "skips messages", author.Binding(b.Binding, b.ByRule))
		}
	})

	state.ExchangeLogs(func(l *catalog.ExchangeLog) {
		stop := Stop{Tenant: l.Tenant, Kind: "exchange_log", Name: l.Exchange, User: l.Owner.User()}
		rights := dir.OwnerRights(l.Owner, l.Tenant, "")
		if passes(stop, StopsWholly, rights.ExchangeLog(l.Exchange, l.Topic)) && l.Exchange == kernel.ExchangeTopic {
			passes(stop, "skips messages", rights.MQTT(kernel.Read, "#"))
		}
	})

	state.ShareGroups(func(g *catalog.ShareGroup) {
		topic, _ := state.TopicByID(g.Topic)
		tenant, ok := s.view.Tenant(g.Address.Tenant)
		if r := g.Route; ok && r != nil {
			if err := s.Actor(tenant, r.Owner).AllowRunningRoute(r); err != nil {
				list = append(list, Stop{r.Tenant, "route", r.Name, r.Owner.User(), StopsWholly, err.Error()})
			}
		} else if limits := s.view.Limits(topic, g); limits != nil && limits.DeadLetter {
			owner, _ := shareGroup{topic: topic, ShareGroup: g}.deadLetterOwner()
			stop := Stop{Tenant: g.Address.Tenant, Kind: "queue", Name: metacache.QueueName(g.Address), User: owner.User()}
			passes(stop, "keeps or skips dead letters", s.decideDeadLetters(g.Address, limits))
		}
	})
	return list
}

// decideDeadLetters decides whether permissions let a group's dead letters go to the exchange and key in its limits. It
// cannot check the destinations that depend on bindings or on a message's own key, which are known only during routing.
func (s *Service) decideDeadLetters(addr kernel.ShareGroupAddress, limits *kernel.Limits) access.Decision {
	from, d := s.DeadLetterSender(addr, limits.DeadLetterAuthor)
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
