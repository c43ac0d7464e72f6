package topology

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// succeed returns q with c as its declarer, if the former one was deleted or has no access to the
// tenant. Otherwise it returns nil. Without it, only deleting the queue would let its dead letters
// reach MQTT again after an application has changed its user. An external declarer also succeeds
// itself if its grant has changed.
func (c *Client) succeed(q *kernel.Queue) *kernel.Queue {
	regranted := !c.operator && q.Declarer.User() == c.identity.User && q.Declarer != c.Owner()
	if !regranted && c.s.view.Directory().OwnerRights(q.Declarer, c.tenant.Name(), "") != nil {
		return nil
	}
	next := *q
	next.Declarer = c.Owner()
	return &next
}

// deadLetterOwner returns the owner of a share group's dead letters, and the dead-letter exchange that this
// owner has named, or nil.
func (g shareGroup) deadLetterOwner() (kernel.Owner, *kernel.Argument) {
	if g.Route != nil {
		return g.Route.Owner, nil
	}
	if q := metacache.Declaration(g.topic, g.ShareGroup); q != nil {
		return q.Declarer, queuesettings.Find(q.Arguments, queuesettings.DeadLetterExchange)
	}
	return g.Creator, nil
}

// DeadLetterSender returns the current permissions with which a share group's dead letters are routed. author
// is kernel.Limits.DeadLetterAuthor. The decision refuses if the owner or the author that has chosen the
// exchange, may not read the group's messages. They must then stay in it.
func (s *Service) DeadLetterSender(addr kernel.ShareGroupAddress, author kernel.Owner) (Sender, access.Decision) {
	return s.deadLetterSender(s.view.Directory(), addr, author)
}

func (s *Service) deadLetterSender(dir *access.Directory, addr kernel.ShareGroupAddress, author kernel.Owner) (Sender, access.Decision) {
	from := Sender{DeadLetter: true, Tenant: addr.Tenant}
	readable := access.Decision{Allowed: true}
	tenant, ok := s.view.Tenant(addr.Tenant)
	if !ok {
		return from, readable
	}

	if g, ok := findGroup(s.view.State(), addr); ok {
		owner, exchange := g.deadLetterOwner()
		from.Declarer, from.Rights = owner, dir.OwnerRights(owner, addr.Tenant, "")
		if exchange != nil {
			from.Direct = exchange.Value == kernel.ExchangeTopic
			readable = dir.Author(owner, addr.Tenant).DeadLetters(tenant.Table(), addr)
		}
	}

	if author != kernel.Unrestricted {
		from.Authors = []kernel.Owner{author}
		if readable.Allowed {
			readable = dir.Author(author, addr.Tenant).DeadLetters(tenant.Table(), addr)
		}
	}
	return from, readable
}

func namesDeadLetterExchange(arguments []kernel.Argument) bool {
	return queuesettings.Find(arguments, queuesettings.DeadLetterExchange) != nil
}
