package admin

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// scheduledMessages is what a purge or a deletion of a quorum queue cannot count, because one topic holds the scheduled
// messages of a whole tenant.
const scheduledMessages = "any messages that are scheduled for it"

// mayHaveScheduled reports whether messages may be scheduled for a queue.
func (c *caller) mayHaveScheduled(q *status.ShareGroup) bool {
	if d := q.Queue(); !q.Address.IsOwn() || d == nil || d.Type != kernel.Quorum {
		return false
	}
	waiting, known := c.delayedIn(q.Address.Tenant)
	return waiting > 0 || !known
}

func previewPurge(c *caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	q, err := c.measuredQueue(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	delayed, deadLetters := q.Count(statuspb.Delayed), q.Stats.DeadLetters
	p.Messages = q.Count(statuspb.Ready) + delayed + deadLetters
	if c.mayHaveScheduled(&q) {
		p.Uncounted = scheduledMessages
	}

	if delayed+deadLetters > 0 {
		p.addEffect("That includes %s and %s.", counted(delayed, "delayed message"), counted(deadLetters, "waiting dead letter"))
	}
	p.addEffect("Unacknowledged messages and other groups on the log are not affected.")
	return p.DiscardPreview, nil
}

func previewDeleteQueue(c *caller, req *api.DeleteQueueRequest) (*api.DiscardPreview, error) {
	p := newDiscardPreview()
	c.addUsersOfName(p, req.VHost, req.Name)

	d, err := previewQueueDeletion(c, &req.ObjectPath)
	if err != nil {
		return nil, err
	}

	p.Messages = d.Messages
	if d.MayHaveScheduled {
		p.Uncounted = scheduledMessages
	}
	p.addEffect("The queue is deleted with %s and %s.", counted(d.Consumers, "consumer"), counted(d.Bindings, "binding"))

	if d.DeletesTopic {
		p.History = max(d.LogMessages-d.Messages, 0)
		p.addEffect("Topic %s is deleted too, with all %s in its log, acknowledged or not.", d.Topic, counted(d.LogMessages, "message"))
		c.addExchangeLogs(p, req.VHost, d.Topic)
	} else {
		p.addEffect("Topic %s stays with its other groups. Its retention applies to the %s in its log.",
			d.Topic, counted(d.LogMessages, "message"))
	}
	if len(d.UnboundFrom) > 0 {
		p.addEffect("The topic is no longer fed by any exchange. To keep its bindings, first create a topic of its name.")
	}
	if d.Bindings > 0 {
		c.addBindingsTo(p, req.VHost, d.Topic)
	}
	return p.DiscardPreview, nil
}

func (c *caller) addBindingsTo(p discardPreview, vhost, topic string) {
	tenant, ok := c.s.broker.View.Tenant(vhost)
	if !ok {
		return
	}
	for _, b := range tenant.Table().BindingsOf(topic) {
		p.addBinding(b.Exchange, topic, b.Key)
	}
}

func previewDeleteTopic(c *caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	t, ok := c.s.status.Topic(req.VHost, kernel.Plain, req.Name)
	if !ok || t.Internal {
		return nil, rest.ErrNotFound
	}

	p := newDiscardPreview()
	c.addExchangeLogs(p, req.VHost, req.Name)
	c.addUsersOfName(p, req.VHost, req.Name)
	if err := c.addGroupsOf(p, t.Topic); err != nil {
		return nil, err
	}
	c.addBindingsTo(p, req.VHost, req.Name)

	t = c.measureTopics([]status.Topic{t})[0]
	if t.Stats == nil {
		return nil, notCounted("topic", t.Name)
	}
	p.Messages = t.Length()
	p.addEffect("The topic is deleted with its %s and its settings.", counted(t.Partitions, "partition"))
	return p.DiscardPreview, nil
}

// addGroupsOf adds the share groups, routes and Kafka consumer groups that read a topic which is deleted.
func (c *caller) addGroupsOf(p discardPreview, t *kernel.Topic) error {
	for _, g := range c.s.status.ShareGroupsOfTopic(t.Tenant, t.Name) {
		switch {
		case g.Topic.ID != t.ID:
		case g.Spec.Route != nil:
			p.addDependent("route", g.Spec.Route.Name, "reads it, and must be deleted first")
		default:
			p.addDependent("group", g.Name, "reads it")
		}
	}

	all, err := c.allKafkaGroups(t.Tenant, "")
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(g kafkaGroup) bool { return !g.reads(t.Name) })
	visible, err := c.visibleKafkaGroups(t.Tenant, all)
	if err != nil {
		return err
	}

	for i := range all {
		name := ""
		if i < len(visible) {
			name = visible[i].Name
		}
		p.addDependent("group", name, "loses its position in it")
	}
	return nil
}

func previewDeleteSettled(c *caller, req *api.DeleteSettledRequest) (*api.DiscardPreview, error) {
	s, err := c.settledRecords(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	p.Messages = s.Records
	p.addEffect("All share groups have acknowledged them, but they can no longer be replayed.")
	if s.Kept != nil {
		p.addEffect("%s", s.Kept.Explanation)
	}
	for _, r := range s.Readers {
		effect := fmt.Sprintf("loses %s that it has not read", counted(r.Records, "message"))
		switch r.Kind {
		case "kafka":
			p.addDependent("group", r.Name, effect)
		case "stream":
			p.addDependent("queue", r.Name, "is a stream, and loses "+counted(r.Records, "message"))
		default:
			p.addDependent("queue", r.Name, "has a replay consumer that "+effect)
		}
	}
	return p.DiscardPreview, nil
}

func previewDeleteExchange(c *caller, req *api.DeleteExchangeRequest) (*api.DiscardPreview, error) {
	x, err := c.exchange(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	p := newDiscardPreview()
	c.addUsersOfExchange(p, &x)

	bindings := 0
	for _, from := range c.s.status.Exchanges(x.Tenant) {
		c.s.status.EachBindingFrom(x.Tenant, from.Name, func(b *kernel.Binding) {
			if from.Name == x.Name || (b.ToExchange && b.Queue == x.Name) {
				bindings++
				p.addBinding(from.Name, b.Queue, b.Key)
			}
		})
	}
	p.addEffect("The exchange is deleted with %s, and publishing to it will fail.", counted(bindings, "binding"))

	if x.Type != kernel.Delayed {
		return p.DiscardPreview, nil
	}
	delayed, known := c.delayedIn(x.Tenant)
	if !known {
		return nil, notCounted("exchange", x.Name)
	}
	if delayed > 0 {
		p.Messages = delayed
		p.AtMost = true
		p.addEffect("That is the number of delayed messages in the whole tenant. Those that wait in this exchange are discarded.")
	}
	return p.DiscardPreview, nil
}

// addUsersOfExchange adds the objects that name an exchange, except for its bindings.
func (c *caller) addUsersOfExchange(p discardPreview, x *kernel.Exchange) {
	if l := c.s.exchangeLog(x.Tenant, x.Name); l != nil {
		p.addDependent("exchange log", x.Name, fmt.Sprintf("is turned off; its topic %s stays", l.Topic))
	}
	for _, q := range c.s.status.Queues(x.Tenant) {
		if to, ok := c.s.status.DeadLetterExchange(&q); ok && to == x.Name {
			p.addDependent("queue", q.Name, "sends its dead letters here")
		}
	}
	for _, other := range c.s.status.Exchanges(x.Tenant) {
		if c.s.exchangeInfo(&other, nil).Alternate == x.Name {
			p.addDependent("exchange", other.Name, "sends its unroutable messages here")
		}
	}
	for _, g := range c.s.topicRoutes(x.Tenant) {
		if r := g.Spec.Route; r.ToExchange && r.Exchange == x.Name {
			p.addDependent("route", r.Name, "sends its messages here")
		}
	}

	names := func(e *shovel.Endpoint) bool { return isIn(e, x.Tenant) && e.Exchange != nil && *e.Exchange == x.Name }
	c.addShovels(p, func(spec *shovel.Spec) string {
		switch {
		case names(&spec.Source):
			return "reads it"
		case names(&spec.Target):
			return "sends its messages here"
		}
		return ""
	})
}
