package topology

import (
	"cmp"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// ExchangeLogSpec describes an exchange log, which stores the messages published to an exchange in a topic.
type ExchangeLogSpec struct {
	Exchange string
	// Topic is created if it is missing. Of an existing topic only the name is used.
	Topic TopicSpec
	// Owner is whose permissions the log runs with. Zero means the client itself. Only an administrator may name
	// another user, and only an operator may give an unrestricted owner or one with kept permissions.
	Owner kernel.Owner
}

// DefaultLogTopic returns the name of an exchange's log topic unless another is chosen.
func DefaultLogTopic(exchange string) string { return exchange + ".log" }

// ExchangeLogRights returns the permissions of an exchange log, or nil if they do not allow reading
// the exchange and writing to the topic, so that nothing is logged.
func ExchangeLogRights(dir *access.Directory, l *catalog.ExchangeLog) *access.Rights {
	r := dir.OwnerRights(l.Owner, l.Tenant, "")
	if !r.ExchangeLog(l.Exchange, l.Topic).Allowed {
		return nil
	}
	return r
}

// allowExchangeLog requires read on the exchange, and configure and write on the topic.
func (c *Client) allowExchangeLog(exchange, topic string) error {
	if err := c.Allow(kernel.Read, KindExchange, exchange); err != nil {
		return err
	}
	if err := c.Allow(kernel.Configure, KindTopic, topic); err != nil {
		return err
	}
	return c.Allow(kernel.Write, KindTopic, topic)
}

// PutExchangeLog starts or replaces the log of an exchange, and reports whether there was none.
// Replacing a log also needs the permissions to end it. Errors: those of
// CreateTopic, CodeNotFound, and CodePrecondition if the topic is a queue.
func (c *Client) PutExchangeLog(spec ExchangeLogSpec) (created bool, err error) {
	l := catalog.ExchangeLog{
		Tenant:   c.tenant.Name(),
		Exchange: spec.Exchange,
		Topic:    spec.Topic.Name,
		Owner:    cmp.Or(spec.Owner, c.Owner()),
	}
	// A log acts with its owner's permissions, so only an administrator may name another owner. Only the name
	// is taken over, because an owner can also carry permissions of its own.
	if !c.operator && l.Owner != c.Owner() {
		if err := c.AllowTag(kernel.TagAdministrator); err != nil {
			return false, err
		}
		l.Owner = kernel.NewOwner(l.Owner.User())
	}

	if l.Exchange == kernel.ExchangeDefault {
		return false, errDefaultExchange()
	}
	if err := cmp.Or(users.CheckRunsAs("exchange log", l.Owner.User()),
		kernel.CheckNewTopicName(l.Topic), c.checkPartitions(spec.Topic)); err != nil {
		return false, err
	}
	if err := c.allowExchangeLog(l.Exchange, l.Topic); err != nil {
		return false, err
	}

	var topic *kernel.Topic
	err = c.change(func(ch *change) (err error) {
		ch.lock(lockExchange, l.Exchange)
		if _, ok := ch.exchange(l.Exchange); !ok {
			return NoExchange(l.Tenant, l.Exchange)
		}

		old, exists := ch.state.ExchangeLog(l.Tenant, l.Exchange)
		created = !exists
		sameTopic := exists && old.Topic == l.Topic
		if exists && !sameTopic {
			if err := c.allowExchangeLog(old.Exchange, old.Topic); err != nil {
				return err
			}
		}
		if topic, err = c.logTopic(ch, spec.Topic, sameTopic); err != nil {
			return err
		}

		// A repeated import must not stop a log that runs with the kept rules of a disabled administrator.
		if c.operator && sameTopic && c.s.view.Directory().StaysKept(old.Owner, l.Owner, l.Tenant) {
			l.Owner = old.Owner
		}
		ch.add(catalog.PutExchangeLog{Log: l})
		return nil
	})
	if err != nil {
		return false, err
	}
	c.s.syncTopic(c.s.ctx, topic)
	return created, nil
}

// logTopic creates the topic of an exchange log, or makes the existing one permanent. inUse says
// that the log already writes to it.
func (c *Client) logTopic(ch *change, spec TopicSpec, inUse bool) (*kernel.Topic, error) {
	t, ok := ch.topic(spec.Name)
	if !ok {
		t = ch.creator(c, spec.Name).mark(spec.topic())
		return t, ch.createTopic(t)
	}

	// A queue may be declared on a log's topic later, and an operator imports the result.
	if (IsQueue(ch.state, t) && !inUse && (!c.operator || !t.Log)) || !IsLog(t) {
		return nil, kernel.Errorf(kernel.CodePrecondition, KindTopic, t.Name,
			"'%s' is a queue; an exchange log needs a topic of its own", t.Name)
	}
	if err := c.Enforce(c.Checker().Keep(t)); err != nil {
		return nil, err
	}

	if !t.Log || t.IsUnclaimed() {
		ch.add(catalog.PutTopic{Topic: c.s.asCreated(t)})
	}
	return t, nil
}

// IsQueue reports whether a plain topic was declared as a queue, or created as one by a publish or
// a subscription.
func IsQueue(s *catalog.State, t *kernel.Topic) bool {
	g, ok := findGroup(s, kernel.QueueAddress(t.Tenant, t.Name))
	return t.Queue != nil || (ok && g.isOwnQueue())
}

// DeleteExchangeLog ends the log of an exchange and keeps its topic. It needs the permissions of
// PutExchangeLog. Errors: CodeNotFound, CodeAccessRefused.
func (c *Client) DeleteExchangeLog(exchange string) error {
	if err := c.Allow(kernel.Read, KindExchange, exchange); err != nil {
		return err
	}

	tenant := c.tenant.Name()
	return c.change(func(ch *change) error {
		ch.lock(lockExchange, exchange)
		l, ok := ch.state.ExchangeLog(tenant, exchange)
		if !ok {
			return kernel.Errorf(kernel.CodeNotFound, KindExchange, exchange, "exchange '%s' in vhost '%s' has no log",
				exchange, tenant)
		}
		if err := c.allowExchangeLog(exchange, l.Topic); err != nil {
			return err
		}
		ch.add(catalog.DropExchangeLog{Tenant: tenant, Exchange: exchange})
		return nil
	})
}
