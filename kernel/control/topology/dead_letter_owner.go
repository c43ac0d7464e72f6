package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// succeed lets c take over a queue that it redeclares. It returns a copy of q with c as the declarer if the former
// declarer was deleted or has no access to the tenant, or if c is the same external identity with a changed grant.
// Otherwise it returns nil. Without this takeover, an application that has changed its user would have to delete the
// queue before its dead letters could reach MQTT again.
func (c *Client) succeed(q *kernel.Queue) *kernel.Queue {
	regranted := !c.operator && q.Declarer.User() == c.identity.User && q.Declarer != c.Owner()
	if !regranted && c.s.view.Directory().OwnerRights(q.Declarer, c.tenant.Name(), "") != nil {
		return nil
	}

	next := *q
	next.Declarer = c.Owner()
	next.ByRule = c.deadLettersByRule(q.Arguments) ||
		(q.ByRule && !c.Rights().WholeExchange(kernel.OpWrite, kernel.ExchangeTopic).Allowed)
	return &next
}

// deadLettersByRule returns kernel.Queue.ByRule for a queue that c declares.
func (c *Client) deadLettersByRule(arguments []kernel.Argument) bool {
	exchange := queuesettings.Find(arguments, queuesettings.DeadLetterExchange)
	if exchange == nil || exchange.Value != kernel.ExchangeTopic {
		return false
	}
	return c.Rights().Exchange(kernel.OpWrite, kernel.ExchangeTopic).Rule.Source == access.MQTTRule
}

// deadLetterOwner returns the owner of a share group's dead letters, and its declaration as a queue, or nil.
func (g shareGroup) deadLetterOwner() (kernel.Owner, *kernel.Queue) {
	if g.Route != nil {
		return g.Route.Owner, nil
	}
	if q := metacache.Declaration(g.topic, g.ShareGroup); q != nil {
		return q.Declarer, q
	}
	return g.Creator, nil
}

// DeadLetterSender returns the current permissions with which a share group's dead letters are routed. author is
// kernel.Limits.DeadLetterAuthor. The decision refuses if the owner or the author that has chosen the exchange may not
// read the group's messages, or is denied that exchange. The dead letters must then stay in the group.
func (s *Service) DeadLetterSender(addr kernel.ShareGroupAddress, author kernel.Owner) (Sender, access.Decision) {
	dir := s.view.Directory()
	from := Sender{DeadLetter: true, Tenant: addr.Tenant}
	d := access.Decision{Allowed: true}
	tenant, ok := s.view.Tenant(addr.Tenant)
	if !ok {
		return from, d
	}

	if g, ok := findGroup(s.view.State(), addr); ok {
		owner, q := g.deadLetterOwner()
		from.Declarer, from.Rights = owner, dir.OwnerRights(owner, addr.Tenant, "")
		switch {
		case g.Route != nil && from.Rights == nil: // dead letters stop with the route, whose owner keeps no denials
			d = access.Decision{Rule: access.Rule{Source: access.NoAccess}}
		case q != nil && namesDeadLetterExchange(q.Arguments):
			from.ByRule = q.ByRule
			d = decideOwnDeadLetters(dir.Author(owner, addr.Tenant), tenant, addr, q)
		}
	}
	from.Limits = dir.Author(from.Declarer, addr.Tenant).Limits()

	if author != kernel.Unrestricted {
		from.Authors = []kernel.Owner{author}
		if d.Allowed {
			d = dir.Author(author, addr.Tenant).DeadLetters(tenant.Table(), addr)
		}
	}
	return from, d
}

// decideOwnDeadLetters decides whether a declarer's denials still allow the dead-letter exchange that the declarer
// named in the queue's arguments.
func decideOwnDeadLetters(
	declarer access.Author,
	t *metacache.Tenant,
	addr kernel.ShareGroupAddress,
	q *kernel.Queue,
) access.Decision {
	if d := declarer.DeadLetters(t.Table(), addr); !d.Allowed {
		return d
	}
	exchange, _ := queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange).Value.(string)
	return declarer.Limits().UnlessExchangeDenied(kernel.OpWrite, exchange)
}

func namesDeadLetterExchange(arguments []kernel.Argument) bool {
	return queuesettings.Find(arguments, queuesettings.DeadLetterExchange) != nil
}
