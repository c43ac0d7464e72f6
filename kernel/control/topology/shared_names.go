package topology

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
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
	Rights *access.Rights
	// Declarer is the owner of a dead letter's Rights, which are nil while it has no access.
	Declarer kernel.Owner
	// Limits supplies the denials to apply while Rights is nil, so that losing access lifts no denial. See
	// access.Author.Limits.
	Limits *access.Rights
	// ByRule is kernel.Queue.ByRule.
	ByRule bool
	// DeadLetter marks the sender of dead letters. No publish has checked its permission on an
	// exchange, so it needs write on kernel.ExchangeTopic wherever it crosses from there to MQTT.
	DeadLetter bool
	// Entered names the delayed exchange that has held the message, if the publish to that exchange was allowed.
	// Denials on that exchange are then ignored, so that a later denial does not discard a confirmed message.
	Entered string
	// Authors lists the users whose policies redirected the message; see kernel.Policy.Author.
	// Each needs the permissions in Tenant that a dead letter's declarer needs.
	Authors []kernel.Owner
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
	return s.Rights.UnlessMQTTDenied(kernel.Write, name).Allowed && s.authorsMay(mayPublish, name)
}

// RulesAllow implements routing.Sender.
func (s Sender) RulesAllow(key string) bool {
	if s.ByRule && !s.limits().RoutingKey(kernel.ExchangeTopic, key).Allowed {
		return false
	}
	return s.allMay(func(r *access.Rights, key string) bool { return r.UnlessKeyDenied(key).Allowed }, key)
}

// DeniedAsKey implements routing.Sender.
func (s Sender) DeniedAsKey(name string) bool {
	return !s.allMay(func(r *access.Rights, name string) bool { return r.UnlessDeniedAsKey(name).Allowed }, name)
}

// DeniedQueue implements routing.Sender.
func (s Sender) DeniedQueue(name string) bool {
	return !s.allMay(func(r *access.Rights, name string) bool { return r.UnlessQueueDenied(kernel.OpWrite, name).Allowed }, name)
}

// DeniedExchange implements routing.Sender.
func (s Sender) DeniedExchange(name string) bool {
	if name == s.Entered {
		return false
	}
	return !s.allMay(func(r *access.Rights, name string) bool {
		return r.UnlessExchangeDenied(kernel.OpWrite, name).Allowed
	}, name)
}

// AuthorMayUse implements routing.Sender.
func (s Sender) AuthorMayUse(tenant string, author routing.Author, exchange string) bool {
	return s.limits().Author(author.Owner, tenant).Source(exchange).Allowed
}

// AuthorMayRead implements routing.Sender.
func (s Sender) AuthorMayRead(tenant string, author routing.Author, name string) bool {
	return s.limits().Author(author.Owner, tenant).Message(name, author.ByRule).Allowed
}

// WithAuthor implements routing.Sender.
func (s Sender) WithAuthor(tenant string, author kernel.Owner) routing.Sender {
	s.Tenant = tenant
	s.Authors = append(slices.Clip(s.Authors), author)
	return s
}

// limits returns the rules whose denials apply to the sender.
func (s Sender) limits() *access.Rights { return cmp.Or(s.Rights, s.Limits) }

// allMay reports whether the denials of the sender and of each author pass a check.
func (s Sender) allMay(may func(*access.Rights, string) bool, name string) bool {
	limits := s.limits()
	for _, author := range s.Authors {
		if !may(limits.Author(author, s.Tenant).Limits(), name) {
			return false
		}
	}
	return may(limits, name)
}

func (s Sender) authorsMay(may func(*access.Rights, string) bool, name string) bool {
	for _, author := range s.Authors {
		if !may(s.Rights.Other(author, s.Tenant), name) {
			return false
		}
	}
	return true
}

func mayWrite(r *access.Rights, name string) bool { return r.Log(kernel.OpWrite, name).Allowed }

func mayPublish(r *access.Rights, name string) bool { return r.MQTT(kernel.Write, name).Allowed }

// Sender returns the current permissions of the client's user for routing.
func (c *Client) Sender() Sender { return Sender{Rights: c.Rights()} }

// Isolates returns kernel.Topic.Isolated for a plain topic that c creates.
func (c *Client) Isolates(name string) bool { return !c.Rights().MQTT(kernel.Read, name).Allowed }

// MayReadPlain reports whether the user may read the queue or Kafka topic of a name.
func (c *Client) MayReadPlain(name string) bool {
	return c.Rights().Log(kernel.OpRead, name).Allowed
}

// PlainReader returns a function that works like MayReadPlain for the given name and never blocks. If an
// access.Authorizer decides the user's permissions, it is asked once, now. Afterwards only an ACL that denies the name
// can change the answer.
func (c *Client) PlainReader(name string) func(name string) bool {
	if !c.Rights().Delegated() {
		return c.MayReadPlain
	}
	allowed := hasNoWildcard(name) && c.MayReadPlain(name)
	return func(other string) bool {
		return allowed && other == name && c.Rights().UnlessQueueDenied(kernel.OpRead, name).Allowed
	}
}

func hasNoWildcard(filter string) bool { return !strings.ContainsAny(filter, "+#") }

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
	addr, found := metacache.ExistingGroup(s, addr, func(a kernel.ShareGroupAddress) bool {
		return c.MayReadTopic(a.Kind, a.Topic)
	})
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
	if !c.Checker().UnlessGroupWithheld(addr).Allowed { // it still gets what is published over MQTT
		addr.Kind = kernel.Filter
	}

	s := c.s.view.State()
	addr, _ = metacache.ExistingGroup(s, addr, func(a kernel.ShareGroupAddress) bool {
		topic, _ := s.Topic(a.Tenant, a.Kind, a.Topic)
		return !topic.Isolated && c.MayReadTopic(a.Kind, a.Topic) && c.Checker().UnlessGroupWithheld(a).Allowed
	})
	return addr
}
