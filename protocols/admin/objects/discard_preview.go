package objects

import (
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// The files discard_*.go have the previews of the operations that discard; see rest.HandleDiscard. A preview fails
// rather than report a number that lacks a part.

// maxDependents is how many dependents a preview names.
const maxDependents = 20

// Preview builds an api.DiscardPreview.
type Preview struct{ *api.DiscardPreview }

// NewDiscardPreview returns the preview of a change that discards nothing so far. The caller adds its effects.
func NewDiscardPreview() Preview {
	return Preview{&api.DiscardPreview{Fate: api.FateDiscarded, Effects: []string{}, Dependents: []api.Dependent{}}}
}

func (p Preview) AddEffect(format string, args ...any) {
	p.Effects = append(p.Effects, fmt.Sprintf(format, args...))
}

// AddDependent names an object, or only counts it if the list is full. So add the most important ones first.
func (p Preview) AddDependent(kind, name, effect string) {
	if len(p.Dependents) == maxDependents {
		p.MoreDependents++
		return
	}
	p.Dependents = append(p.Dependents, api.Dependent{Kind: kind, Name: name, Effect: effect})
}

// Counted returns a number with its noun, which must have a regular plural.
func Counted[N int | int32 | int64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// NotCounted returns the error of a preview for which a leader did not answer.
func NotCounted(kind, name string) error {
	return kernel.Errorf(kernel.CodeUnavailable, kind, name, "the messages of %s '%s' cannot be counted, because a leader did not answer",
		kind, name)
}

// measuredQueue returns a queue with its Stats.
func measuredQueue(c *request.Caller, vhost, name string) (status.ShareGroup, error) {
	q, err := queue(c, vhost, name)
	if err != nil {
		return q, err
	}

	q = MeasureQueues(c, []status.ShareGroup{q}, nil)[0]
	if q.Stats == nil {
		return q, NotCounted("queue", name)
	}
	return q, nil
}

// AddShovels adds the unfinished shovels for which effectOf returns a text. A shovel may belong to another tenant than
// its endpoints.
func AddShovels(c *request.Caller, p Preview, effectOf func(*shovel.Spec) string) {
	for _, t := range c.Topology.Tenants() {
		for _, spec := range c.Bridges.Shovels.List(t.Name) {
			effect := effectOf(spec)
			if effect == "" || spec.Result != nil {
				continue
			}

			name := ""
			if CanSeeShovel(c, spec) && (c.HasRole(api.RoleMonitoring) || c.HasAccess(t.Name)) {
				name = spec.Name
			}
			p.AddDependent("shovel", name, effect)
		}
	}
}

// isIn reports whether an endpoint is in a tenant of this cluster.
func isIn(e *shovel.Endpoint, vhost string) bool { return !e.Remote() && e.Tenant == vhost }

// addUsersOfName adds the queues, shovels and routes that send to a queue or topic, and the shovels that read it.
func addUsersOfName(c *request.Caller, p Preview, vhost, name string) {
	for _, q := range c.Status.DeadLetterSources(status.QueueName{Tenant: vhost, Name: name}) {
		if q.Name != name {
			p.AddDependent("queue", q.Name, "sends its dead letters here")
		}
	}

	names := func(e *shovel.Endpoint) bool {
		return isIn(e, vhost) && (e.Queue == name || (e.Protocol == shovel.Kafka && e.Topic == name))
	}
	AddShovels(c, p, func(spec *shovel.Spec) string {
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

	for _, g := range TopicRoutes(c.Backend, vhost) {
		if r := g.Spec.Route; r.DeadLetter == name {
			p.AddDependent("route", r.Name, "sends its dead letters here")
		}
	}
}

// addExchangeLogs adds the exchange logs that end with a topic.
func addExchangeLogs(c *request.Caller, p Preview, vhost, topic string) {
	for _, l := range c.Status.ExchangeLogs(vhost) {
		if l.Topic == topic {
			p.AddDependent("exchange log", l.Exchange, "is turned off")
		}
	}
}

// addBinding adds a binding that is deleted.
func (p Preview) addBinding(source, destination, key string) {
	effect := "is deleted"
	if key != "" {
		effect = fmt.Sprintf("with the key '%s' is deleted", key)
	}
	p.AddDependent("binding", source+" -> "+destination, effect)
}
