package admin

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// The files discard_*.go have the previews of the operations that discard; see rest.HandleDiscard. A preview fails
// rather than report a number that lacks a part.

// maxDependents is how many dependents a preview names.
const maxDependents = 20

// discardPreview builds an api.DiscardPreview.
type discardPreview struct{ *api.DiscardPreview }

func newDiscardPreview() discardPreview {
	return discardPreview{&api.DiscardPreview{Fate: api.FateDiscarded, Effects: []string{}, Dependents: []api.Dependent{}}}
}

func (p discardPreview) addEffect(format string, args ...any) {
	p.Effects = append(p.Effects, fmt.Sprintf(format, args...))
}

// addDependent names an object, or only counts it if the list is full. So add the most important ones first.
func (p discardPreview) addDependent(kind, name, effect string) {
	if len(p.Dependents) == maxDependents {
		p.MoreDependents++
		return
	}
	p.Dependents = append(p.Dependents, api.Dependent{Kind: kind, Name: name, Effect: effect})
}

// counted returns a number with its noun, which must have a regular plural.
func counted[N int | int32 | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// notCounted returns the error of a preview for which a leader did not answer.
func notCounted(kind, name string) error {
	return kernel.Errorf(kernel.CodeUnavailable, kind, name, "the messages of %s '%s' cannot be counted, because a leader did not answer",
		kind, name)
}

// measuredQueue returns a queue with its Stats.
func (c *caller) measuredQueue(vhost, name string) (status.ShareGroup, error) {
	q, err := c.queue(vhost, name)
	if err != nil {
		return q, err
	}

	q = c.measure([]status.ShareGroup{q}, nil)[0]
	if q.Stats == nil {
		return q, notCounted("queue", name)
	}
	return q, nil
}

// addShovels adds the unfinished shovels for which effectOf returns a text. A shovel may belong to another tenant than
// its endpoints.
func (c *caller) addShovels(p discardPreview, effectOf func(*shovel.Spec) string) {
	for _, t := range c.s.topology.Tenants() {
		for _, spec := range c.s.bridges.Shovels.List(t.Name) {
			effect := effectOf(spec)
			if effect == "" || spec.Result != nil {
				continue
			}

			name := ""
			if c.canSeeShovel(spec) && (c.hasRole(api.RoleMonitoring) || c.hasAccess(t.Name)) {
				name = spec.Name
			}
			p.addDependent("shovel", name, effect)
		}
	}
}

// isIn reports whether an endpoint is in a tenant of this cluster.
func isIn(e *shovel.Endpoint, vhost string) bool { return !e.Remote() && e.Tenant == vhost }

// addUsersOfName adds the queues, shovels and routes that send to a queue or topic, and the shovels that read it.
func (c *caller) addUsersOfName(p discardPreview, vhost, name string) {
	for _, q := range c.s.status.DeadLetterSources(status.QueueName{Tenant: vhost, Name: name}) {
		if q.Name != name {
			p.addDependent("queue", q.Name, "sends its dead letters here")
		}
	}

	names := func(e *shovel.Endpoint) bool {
		return isIn(e, vhost) && (e.Queue == name || (e.Protocol == shovel.Kafka && e.Topic == name))
	}
	c.addShovels(p, func(spec *shovel.Spec) string {
		deadLetterTenant, deadLetterQueue := spec.DeadLetters()
		switch {
		case names(&spec.Source):
			return "reads it"
		case names(&spec.Target):
			return "sends its messages here"
		case deadLetterTenant == vhost && deadLetterQueue == name:
			return "sends its dead letters here"
		}
		return ""
	})

	for _, g := range c.s.topicRoutes(vhost) {
		if r := g.Spec.Route; r.DeadLetter == name {
			p.addDependent("route", r.Name, "sends its dead letters here")
		}
	}
}

// addExchangeLogs adds the exchange logs that end with a topic.
func (c *caller) addExchangeLogs(p discardPreview, vhost, topic string) {
	for _, l := range c.s.status.ExchangeLogs(vhost) {
		if l.Topic == topic {
			p.addDependent("exchange log", l.Exchange, "is turned off")
		}
	}
}

// addBinding adds a binding that is deleted.
func (p discardPreview) addBinding(source, destination, key string) {
	effect := "is deleted"
	if key != "" {
		effect = fmt.Sprintf("with the key '%s' is deleted", key)
	}
	p.addDependent("binding", source+" -> "+destination, effect)
}
