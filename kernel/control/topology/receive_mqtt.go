package topology

import (
	"cmp"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A plain topic receives the messages of the MQTT topic with the same name, unless it is kernel.Topic.Isolated. A topic
// is isolated if its creator may not subscribe to that MQTT topic. Without isolation, a user could read any MQTT topic
// by creating a queue of that name. For the same reason, a declaration by another user does not end the isolation: the
// creator may still be reading.

// creator holds what a new plain topic takes from the user who creates it.
type creator struct {
	user     string // may be empty
	isolates bool   // see Client.Isolates
}

// creator returns c as the creator of the topic of a name. It fails the change if the permission is
// not known, because the result is stored.
func (ch *change) creator(c *Client, name string) creator {
	r := c.Rights()
	if r.MQTT(kernel.Read, name).Allowed {
		return creator{}
	}
	if err := r.Err(); err != nil {
		ch.unknown = err
	}
	return creator{user: c.identity.User, isolates: true}
}

// mark sets the isolation of a new topic and returns it.
func (by creator) mark(t *kernel.Topic) *kernel.Topic {
	if by.isolates && t.Kind == kernel.Plain {
		t.Isolated, t.Creator = true, by.user
	}
	return t
}

// receiveMQTTForCreator ends the isolation of a topic if c created it and may now subscribe to the MQTT
// topic. The caller has locked the name. An import does not count, because it skips permission checks.
func (ch *change) receiveMQTTForCreator(c *Client, name string) {
	t, ok := ch.state.Topic(ch.tenant.Name(), kernel.Plain, name)
	if !ok || !t.Isolated || c.operator || t.Creator == "" {
		return
	}
	if t.Creator == c.identity.User && !c.Isolates(name) {
		ch.receiveMQTT(t)
	}
}

func (ch *change) receiveMQTT(t *kernel.Topic) {
	next := *t
	next.Isolated, next.Creator = false, ""
	ch.add(catalog.PutTopic{Topic: next})
}

// ReceiveMQTT makes a queue or Kafka topic receive the MQTT topic of its name from now on. It needs the
// administrator tag, configure permission, and the permission to subscribe to that topic. Errors:
// CodeAccessRefused, CodeNotFound, and CodePrecondition if no MQTT topic can lead there.
func (c *Client) ReceiveMQTT(name string) error {
	if err := c.AllowTag(kernel.TagAdministrator); err != nil {
		return err
	}
	if err := cmp.Or(c.AllowOperation(kernel.OpAlter, KindQueue, name), c.AllowTopic(kernel.Filter, name)); err != nil {
		return err
	}

	return c.change(func(ch *change) error {
		t, ok := ch.topic(name)
		switch {
		case !ok || t.Internal:
			return NoTopic(name)
		case !t.HasMQTTName():
			return kernel.Errorf(kernel.CodePrecondition, KindTopic, name,
				"'%s' is an exclusive queue or has a wildcard in its name; bind it to amq.topic instead", name)
		case t.Isolated:
			ch.receiveMQTT(t)
		}
		return nil
	})
}
