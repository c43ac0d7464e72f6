package objects

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/rules/messagestate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// scheduledMessages is what a purge or a deletion of a quorum queue may fail to count, because one topic holds the scheduled
// messages of a whole tenant.
const scheduledMessages = "any messages that are scheduled for it"

// countMessages returns the messages of a measured queue in all states. isComplete is false if the scheduled ones are unknown.
func countMessages(c *request.Caller, q *status.ShareGroup) (counts messagestate.Counts, isComplete bool) {
	counts = q.Messages()
	counts.Scheduled, isComplete = c.Topology.CountScheduled(c.Ctx, q.Address)
	return counts, isComplete
}

// describeScheduled says how many of a preview's messages are scheduled, if any are.
func describeScheduled(p Preview, scheduled int64) {
	if scheduled > 0 {
		p.AddEffect("That includes %s.", Counted(scheduled, "scheduled message"))
	}
}

func previewPurge(c *request.Caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	q, err := measuredQueue(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	counts, isComplete := countMessages(c, &q)
	p.Messages = counts.Waiting()
	if !isComplete {
		p.Uncounted = scheduledMessages
	}

	if counts.Delayed+counts.DeadLetters > 0 {
		p.AddEffect("That includes %s and %s.", Counted(counts.Delayed, "delayed message"),
			Counted(counts.DeadLetters, "waiting dead letter"))
	}
	describeScheduled(p, counts.Scheduled)
	p.AddEffect("Unacknowledged messages and other groups on the log are not affected.")
	return p.DiscardPreview, nil
}

func previewDeleteQueue(c *request.Caller, req *api.DeleteQueueRequest) (*api.DiscardPreview, error) {
	p := NewDiscardPreview()
	addUsersOfName(c, p, req.VHost, req.Name)

	d, err := previewQueueDeletion(c, &req.ObjectPath)
	if err != nil {
		return nil, err
	}

	p.Messages = d.Messages + d.Scheduled
	if d.MayHaveScheduled && d.Scheduled == 0 {
		p.Uncounted = scheduledMessages
	}
	describeScheduled(p, d.Scheduled)
	p.AddEffect("The queue is deleted with %s and %s.", Counted(d.Consumers, "consumer"), Counted(d.Bindings, "binding"))

	if d.DeletesTopic {
		p.History = max(d.LogMessages-d.Messages, 0)
		p.AddEffect("Topic %s is deleted too, with all %s in its log, acknowledged or not.", d.Topic, Counted(d.LogMessages, "message"))
		addExchangeLogs(c, p, req.VHost, d.Topic)
	} else {
		p.AddEffect("Topic %s stays with its other groups. Its retention applies to the %s in its log.",
			d.Topic, Counted(d.LogMessages, "message"))
	}
	if len(d.UnboundFrom) > 0 {
		p.AddEffect("The topic is no longer fed by any exchange. To keep its bindings, first create a topic of its name.")
	}
	if d.Bindings > 0 {
		addBindingsTo(c, p, req.VHost, d.Topic)
	}
	return p.DiscardPreview, nil
}

func addBindingsTo(c *request.Caller, p Preview, vhost, topic string) {
	tenant, ok := c.Broker.View.Tenant(vhost)
	if !ok {
		return
	}
	for _, b := range tenant.Table().BindingsOf(topic) {
		p.addBinding(b.Exchange, topic, b.Key)
	}
}

func previewDeleteTopic(c *request.Caller, req *api.ObjectPath) (*api.DiscardPreview, error) {
	t, ok := c.Status.Topic(req.VHost, kernel.Plain, req.Name)
	if !ok || t.Internal {
		return nil, rest.ErrNotFound
	}

	p := NewDiscardPreview()
	addExchangeLogs(c, p, req.VHost, req.Name)
	addUsersOfName(c, p, req.VHost, req.Name)
	if err := addGroupsOf(c, p, t.Topic); err != nil {
		return nil, err
	}
	addBindingsTo(c, p, req.VHost, req.Name)

	t = measureTopics(c, []status.Topic{t})[0]
	scheduled, isKnown := c.Topology.CountScheduled(c.Ctx, kernel.QueueAddress(req.VHost, req.Name))
	if t.Stats == nil || !isKnown {
		return nil, NotCounted("topic", t.Name)
	}
	p.Messages = t.Length() + scheduled
	describeScheduled(p, scheduled)
	p.AddEffect("The topic is deleted with its %s and its settings.", Counted(t.Partitions, "partition"))
	return p.DiscardPreview, nil
}

// addGroupsOf adds the share groups, routes and Kafka consumer groups that read a topic which is deleted.
func addGroupsOf(c *request.Caller, p Preview, t *kernel.Topic) error {
	for _, g := range c.Status.ShareGroupsOfTopic(t.Tenant, t.Name) {
		switch {
		case g.Topic.ID != t.ID:
		case g.Spec.Route != nil:
			p.AddDependent("route", g.Spec.Route.Name, "reads it, and must be deleted first")
		default:
			p.AddDependent("group", g.Name, "reads it")
		}
	}

	all, err := allKafkaGroups(c, t.Tenant, "")
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(g kafkaGroup) bool { return !g.reads(t.Name) })
	visible, err := visibleKafkaGroups(c, t.Tenant, all)
	if err != nil {
		return err
	}

	for i := range all {
		name := ""
		if i < len(visible) {
			name = visible[i].Name
		}
		p.AddDependent("group", name, "loses its position in it")
	}
	return nil
}

func previewDeleteSettled(c *request.Caller, req *api.DeleteSettledRequest) (*api.DiscardPreview, error) {
	s, err := findSettled(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	p.Messages = s.Records
	p.AddEffect("All share groups have acknowledged them, but they can no longer be replayed.")
	if s.Kept != nil {
		p.AddEffect("%s", s.Kept.Explanation)
	}
	for _, r := range s.Readers {
		effect := fmt.Sprintf("loses %s that it has not read", Counted(r.Records, "message"))
		switch r.Kind {
		case "kafka":
			p.AddDependent("group", r.Name, effect)
		case "stream":
			p.AddDependent("queue", r.Name, "is a stream, and loses "+Counted(r.Records, "message"))
		default:
			p.AddDependent("queue", r.Name, "has a replay consumer that "+effect)
		}
	}
	return p.DiscardPreview, nil
}

func previewDeleteExchange(c *request.Caller, req *api.DeleteExchangeRequest) (*api.DiscardPreview, error) {
	x, err := exchange(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}

	p := NewDiscardPreview()
	addUsersOfExchange(c, p, &x)

	bindings := 0
	for _, from := range c.Status.Exchanges(x.Tenant) {
		c.Status.EachBindingFrom(x.Tenant, from.Name, func(b *kernel.Binding) {
			if from.Name == x.Name || (b.ToExchange && b.Queue == x.Name) {
				bindings++
				p.addBinding(from.Name, b.Queue, b.Key)
			}
		})
	}
	p.AddEffect("The exchange is deleted with %s, and publishing to it will fail.", Counted(bindings, "binding"))

	if x.Type != kernel.Delayed {
		return p.DiscardPreview, nil
	}
	delayed, known := delayedIn(c, x.Tenant)
	if !known {
		return nil, NotCounted("exchange", x.Name)
	}
	if delayed > 0 {
		p.Messages = delayed
		p.AtMost = true
		p.AddEffect("That is the number of delayed messages in the whole tenant. Those that wait in this exchange are discarded.")
	}
	return p.DiscardPreview, nil
}

// addUsersOfExchange adds the objects that name an exchange, except for its bindings.
func addUsersOfExchange(c *request.Caller, p Preview, x *kernel.Exchange) {
	if l := exchangeLog(c.Backend, x.Tenant, x.Name); l != nil {
		p.AddDependent("exchange log", x.Name, fmt.Sprintf("is turned off; its topic %s stays", l.Topic))
	}
	for _, q := range c.Status.Queues(x.Tenant) {
		if to, ok := c.Status.DeadLetterExchange(&q); ok && to == x.Name {
			p.AddDependent("queue", q.Name, "sends its dead letters here")
		}
	}
	for _, other := range c.Status.Exchanges(x.Tenant) {
		if exchangeInfo(c.Backend, &other, nil).Alternate == x.Name {
			p.AddDependent("exchange", other.Name, "sends its unroutable messages here")
		}
	}
	for _, g := range TopicRoutes(c.Backend, x.Tenant) {
		if r := g.Spec.Route; r.ToExchange && r.Exchange == x.Name {
			p.AddDependent("route", r.Name, "sends its messages here")
		}
	}

	names := func(e *shovel.Endpoint) bool { return isIn(e, x.Tenant) && e.Exchange != nil && *e.Exchange == x.Name }
	AddShovels(c, p, func(spec *shovel.Spec) string {
		switch {
		case names(&spec.Source):
			return "reads it"
		case names(&spec.Target):
			return "sends its messages here"
		}
		return ""
	})
}
