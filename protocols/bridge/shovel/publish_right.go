package shovel

import (
	"reflect"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

// A consumer needs the permission write on its queue in order to bind it, and may still not publish there. A shovel must
// not give its owner that right, nor let the owner speak as another user. The exception is a redrive, which only returns
// a message to the queue in which it has died.

// allowPublish returns CodeAccessRefused unless the user could publish to a queue or topic as an AMQP or a Kafka client.
func allowPublish(c *topology.Client, name string) error {
	checker := c.Checker()
	checker.Shovel = ""
	overAMQP := checker.Publish(kernel.ExchangeDefault, name)
	if overAMQP.Allowed {
		return nil
	}
	if _, exists := c.Topic(name); exists {
		return c.Enforce(checker.Operation(kernel.OpWrite, topology.KindTopic, name))
	}
	return c.Enforce(overAMQP)
}

// authorizePublish applies allowPublish to the queues and topics that a shovel newly writes to. old may be nil. The
// exchange of a target is checked with each message.
func (s *Service) authorizePublish(spec, old *Spec) error {
	allow := func(tenant, name string, isCreated bool) error {
		topic, _ := findQueue(s.cfg.View.State(), tenant, name)
		if topic == nil && isCreated {
			return nil
		}
		if topic != nil {
			name = topic.Name
		}

		c, err := s.client(spec, tenant)
		if err != nil {
			return err
		}
		return allowPublish(c, name)
	}

	hasSameOwner := old != nil && old.Owner == spec.Owner
	if tenant, queue := spec.DeadLetters(); spec.DeadLetterQueue != "" && queue != "" && !(hasSameOwner && sameDeadLetters(old, spec)) {
		if err := allow(tenant, queue, true); err != nil {
			return err
		}
	}

	switch e := &spec.Target; {
	case e.Remote() || (hasSameOwner && reflect.DeepEqual(old.Target, *e)):
	case e.Queue != "":
		return allow(e.Tenant, e.Queue, false)
	case e.Protocol == Kafka:
		return allow(e.Tenant, e.Topic, true)
	}
	return nil
}

// hasDied reports whether the broker itself has written the history of a dead letter.
func hasDied(v *kernel.View) bool {
	history, _ := reserved(v, kernel.HeaderDeath)
	return len(kernel.ReadDeaths(history)) > 0
}

// speaksForOthers reports whether the messages of a shovel keep what the broker has verified about them. Only an
// administrator can set a shovel with an end at another broker.
func (s *Service) speaksForOthers(spec *Spec) bool {
	if spec.Owner == kernel.Unrestricted || spec.Remote() || access.IsKept(spec.Owner) {
		return true
	}
	tags := s.cfg.View.Directory().Tags(access.ParseSubject(spec.Owner.Subject(), spec.Tenant))
	return slices.Contains(tags, kernel.TagAdministrator) || slices.Contains(tags, kernel.TagImpersonator)
}

// dropVerified takes from a message what the owner of a shovel could not have published itself. Another user's user-id becomes
// amqpmessage.HeaderOriginalUser. In another tenant, whose queues are others, a history of deaths counts as a client's.
func (s *Service) dropVerified(m *Message, spec *Spec) (err error) {
	user, hasUser := reserved(m.View, kernel.HeaderUserID)
	if hasUser {
		_, owner := kernel.SplitUser(spec.Owner.User())
		hasUser = string(user) != owner
	}
	hasForeignDeaths := spec.Source.Tenant != spec.Target.Tenant && hasDied(m.View)
	if (!hasUser && !hasForeignDeaths) || s.speaksForOthers(spec) {
		return nil
	}

	r := m.View.Record()
	if hasUser {
		r = amqpmessage.WithoutUserID(m.View)
		setText(&r, amqpmessage.HeaderOriginalUser, string(user))
	}
	for i := range r.Headers {
		if h := &r.Headers[i]; hasForeignDeaths && h.Key == kernel.HeaderDeath {
			h.Key = kernel.HeaderUser + h.Key
		}
	}
	m.View, err = NewView(&r, true)
	return err
}
