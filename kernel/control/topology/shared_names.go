package topology

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// An MQTT topic and the queue or Kafka topic of the same name are separate
// objects, so neither affects the other's clients or retention. An implicit
// binding joins them, and a message crosses it only with permission at both ends:
//
//   - From MQTT: the publisher may write to the plain topic, and the creator of
//     that topic could subscribe to the MQTT topic (kernel.Topic.Isolated), or an
//     administrator has turned this on; see ReceiveMQTT.
//   - To MQTT: the writer may publish to the MQTT topic, and the subscriber may
//     read the plain topic. Shared subscriptions with that permission read a
//     kernel.Linked topic, the others a kernel.Filter topic. An inbox keeps the
//     same distinction for each subscription.
//
// See "Names shared between protocols" in docs/reference/access.md.

// Sender implements routing.Sender with a user's permissions. The zero value allows nothing.
type Sender struct {
	Rights *auth.Rights
	// Declarer is the auth.Subject of a dead letter's Rights, which are nil while it has no access.
	// It is empty for the operator.
	Declarer string
	// DeadLetter marks the sender of dead letters. No publish has checked its permission on an
	// exchange, so it needs write on kernel.ExchangeTopic wherever it crosses from there to MQTT.
	DeadLetter bool
	// Authors lists the subjects whose policies redirected the message; see kernel.Policy.Author.
	// Each needs the permissions in Tenant that a dead letter's declarer needs.
	Authors []string
	Tenant  string
}

// MayWrite implements routing.Sender.
func (s Sender) MayWrite(name string) bool {
	return mayWrite(s.Rights, name) && s.authorsMay(mayWrite, name)
}

// MayPublish implements routing.Sender.
func (s Sender) MayPublish(name string) bool {
	return mayPublish(s.Rights, name) && s.authorsMay(mayPublish, name)
}

// MayUseKey implements routing.Sender.
func (s Sender) MayUseKey(key string) bool {
	name := kernel.NameOfKey(key)
	if s.DeadLetter {
		return s.MayPublish(name)
	}
	return s.Rights.MayName(kernel.Write, name) && s.authorsMay(mayPublish, name)
}

// RulesAllow implements routing.Sender.
func (s Sender) RulesAllow(key string) bool {
	return rulesAllowKey(s.Rights, key) && s.authorsMay(rulesAllowKey, key)
}

func rulesAllowKey(r *auth.Rights, key string) bool {
	return !r.HasMQTTRules() || r.MayKey(kernel.Write, kernel.ExchangeTopic, key)
}

// DeniedAsKey implements routing.Sender.
func (s Sender) DeniedAsKey(name string) bool {
	allows := func(r *auth.Rights, name string) bool { return !r.DeniesAsKey(name) }
	return !allows(s.Rights, name) || !s.authorsMay(allows, name)
}

// DeniedQueue implements routing.Sender.
func (s Sender) DeniedQueue(name string) bool {
	allows := func(r *auth.Rights, name string) bool { return !r.Denies(kernel.OpWrite, kernel.ResourceTopic, name) }
	return !allows(s.Rights, name) || !s.authorsMay(allows, name)
}

// AuthorMayRead implements routing.Sender.
func (s Sender) AuthorMayRead(tenant, author, name string) bool {
	return s.Rights.AuthorMayRead(author, tenant, name)
}

// WithAuthor implements routing.Sender.
func (s Sender) WithAuthor(tenant, author string) routing.Sender {
	s.Tenant = tenant
	s.Authors = append(slices.Clip(s.Authors), author)
	return s
}

func (s Sender) authorsMay(may func(*auth.Rights, string) bool, name string) bool {
	for _, author := range s.Authors {
		if !may(s.Rights.Other(author, s.Tenant), name) {
			return false
		}
	}
	return true
}

func mayWrite(r *auth.Rights, name string) bool {
	return r.MayDo(kernel.OpWrite, kernel.ResourceTopic, name)
}

func mayPublish(r *auth.Rights, name string) bool {
	return r.MayExchange(kernel.Write, kernel.ExchangeTopic) && r.MayName(kernel.Write, name)
}

// Sender returns the current permissions of the client's user for routing.
func (c *Client) Sender() Sender { return Sender{Rights: c.Rights()} }

// declarer returns kernel.Queue.Declarer for a queue that c declares.
func (c *Client) declarer() string {
	if c.operator {
		return ""
	}
	return auth.Subject(c.Identity())
}

// succeed returns q with c as its declarer, if the former one was deleted or has no access to the
// tenant. Otherwise it returns nil. Without it, only deleting the queue would let its dead letters
// reach MQTT again after an application has changed its user. An external declarer also succeeds
// itself if its grant has changed.
func (c *Client) succeed(q *kernel.Queue) *kernel.Queue {
	regranted := !c.operator && auth.UserOf(q.Declarer) == c.identity.User && q.Declarer != c.declarer()
	if q.Declarer == "" || (!regranted && c.s.view.Directory().StoredRights(q.Declarer, c.tenant.Name(), "") != nil) {
		return nil
	}
	next := *q
	next.Declarer = c.declarer()
	return &next
}

// DeadLetterSender returns the current permissions with which a share group's dead letters are
// routed.
func (s *Service) DeadLetterSender(addr kernel.ShareGroupAddress) Sender {
	dir := s.view.Directory()
	g, ok := findGroup(s.view.State(), addr)
	if !ok {
		return Sender{DeadLetter: true}
	}

	user := g.Creator
	if g.Route != nil {
		user = cmp.Or(g.Route.Subject, g.Route.User)
	} else if q := metacache.Declaration(g.topic, g.ShareGroup); q != nil {
		user = q.Declarer
	}
	if user == "" && g.Route == nil {
		return Sender{Rights: dir.AllRights(), DeadLetter: true}
	}
	return Sender{Rights: dir.StoredRights(user, addr.Tenant, ""), Declarer: user, DeadLetter: true}
}

// Isolates returns kernel.Topic.Isolated for a plain topic that c creates.
func (c *Client) Isolates(name string) bool { return c.checkFilter(name) != nil }

// MayReadPlain reports whether the user may read the queue or Kafka topic of a name.
func (c *Client) MayReadPlain(name string) bool {
	return c.Rights().MayDo(kernel.OpRead, kernel.ResourceTopic, name)
}

// PlainReader returns a MayReadPlain for one name that never blocks. If an auth.Authorizer decides,
// its present answer stands, unless an ACL denies the name.
func (c *Client) PlainReader(name string) func(name string) bool {
	if !c.Rights().Delegated() {
		return c.MayReadPlain
	}
	allowed := hasNoWildcard(name) && c.MayReadPlain(name)
	return func(other string) bool {
		return allowed && other == name && !c.Rights().Denies(kernel.OpRead, kernel.ResourceTopic, name)
	}
}

func hasNoWildcard(filter string) bool { return !strings.ContainsAny(filter, "+#") }

// hasLevels reports whether a name is written like an MQTT topic. Topic
// permissions follow such names into the other protocols. They cannot follow all
// names: a user limited to some MQTT topics would lose every ordinary queue.
func hasLevels(name string) bool { return strings.Contains(name, "/") }

// SubscriptionKind returns the kind of topic that stores messages for the user's
// subscription to a name without wildcards.
func (c *Client) SubscriptionKind(name string) kernel.TopicKind {
	if c.MayReadPlain(name) {
		return kernel.Linked
	}
	return kernel.Filter
}

// resolveQueue returns the group that a share address means as a queue name: an
// existing one that the user may read, else a new one on the queue or Kafka topic
// of that name, else on the MQTT topic.
func (c *Client) resolveQueue(s *catalog.State, addr kernel.ShareGroupAddress) kernel.ShareGroupAddress {
	addr, found := metacache.ExistingGroup(s, addr, func(a kernel.ShareGroupAddress) bool { return c.MayReadTopic(a.Kind, a.Topic) })
	if found || metacache.HasFixedKind(addr) {
		return addr
	}
	addr.Kind = kernel.Plain
	if _, ok := s.Topic(addr.Tenant, kernel.Plain, addr.Topic); !ok && !c.Isolates(addr.Topic) {
		addr.Kind = c.SubscriptionKind(addr.Topic)
	}
	return addr
}

// ResolveSubscription sets the kind of topic that a new MQTT subscription reads through a
// shared group.
func (c *Client) ResolveSubscription(addr kernel.ShareGroupAddress) kernel.ShareGroupAddress {
	if metacache.HasFixedKind(addr) {
		return addr
	}
	addr.Kind = c.SubscriptionKind(addr.Topic)
	if c.aclsWithhold(addr) { // it still gets what is published over MQTT
		addr.Kind = kernel.Filter
	}

	s := c.s.view.State()
	addr, _ = metacache.ExistingGroup(s, addr, func(a kernel.ShareGroupAddress) bool {
		topic, _ := s.Topic(a.Tenant, a.Kind, a.Topic)
		return !topic.Isolated && c.MayReadTopic(a.Kind, a.Topic) && !c.aclsWithhold(a)
	})
	return addr
}
