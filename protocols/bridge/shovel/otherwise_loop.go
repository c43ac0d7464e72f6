package shovel

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// maxTracedStops limits the work to find out whether one otherwise queue feeds its shovel's source.
const maxTracedStops = 1000

// storedIn names the topic in which a queue, a stream or a share group keeps its messages.
type storedIn struct {
	tenant string
	kind   kernel.TopicKind
	name   string
}

// stop is an example message in a topic.
type stop struct {
	storedIn
	address address
}

// flows follows example messages through the shovels, dead-letter exchanges and routes of a state of the catalog.
type flows struct {
	view    *metacache.View
	state   *catalog.State
	readers map[storedIn][]*Spec // the permanent shovels, by their source in this cluster
	added   *Spec                // a shovel that the routing tables do not know yet; may be nil
}

// checkLoops returns CodePrecondition if next would make an otherwise queue feed the source of its shovel. That may be
// its own otherwise queue, or that of a shovel to whose source it leads.
func (s *Service) checkLoops(state *catalog.State, next *Spec) error {
	if next.Source.Remote() || next.IsMove() {
		return nil
	}

	isReplaced := func(old *Spec) bool { return old.Tenant == next.Tenant && old.Name == next.Name }
	others := slices.DeleteFunc(s.specs(state, topology.ShovelKey(next.Tenant, "")), isReplaced)
	all := append(others, next)
	if !slices.ContainsFunc(all, func(spec *Spec) bool { return spec.Otherwise != "" }) {
		return nil
	}

	before, after := newFlows(s.cfg.View, state, others), newFlows(s.cfg.View, state, all)
	after.added = next
	for _, spec := range all {
		if after.feedsSource(spec) && (spec == next || !before.feedsSource(spec)) {
			return kernel.Errorf(kernel.CodePrecondition, kindShovel, next.Name,
				"the otherwise queue '%s' would feed the source of shovel '%s', so its messages would go round in a loop; "+
					"use a redrive to test them again", spec.Otherwise, spec.Name)
		}
	}
	return nil
}

func newFlows(view *metacache.View, state *catalog.State, specs []*Spec) *flows {
	f := &flows{view: view, state: state, readers: map[storedIn][]*Spec{}}
	for _, spec := range specs {
		if !spec.Source.Remote() && !spec.IsMove() && spec.Result == nil {
			source := f.sourceOf(spec)
			f.readers[source] = append(f.readers[source], spec)
		}
	}
	return f
}

// sourceOf returns the topic that a shovel reads, which need not exist yet.
func (f *flows) sourceOf(spec *Spec) storedIn {
	e := &spec.Source
	if e.collects() {
		return storedIn{e.Tenant, kernel.Plain, ownName(spec)}
	}
	return f.topicOf(e.Tenant, cmp.Or(e.Queue, e.Topic))
}

// topicOf returns the topic of a queue, or of a share address.
func (f *flows) topicOf(tenant, queue string) storedIn {
	topic, _ := findQueue(f.state, tenant, queue)
	if topic != nil {
		return storedIn{tenant, topic.Kind, topic.Name}
	}
	share, _, err := kernel.ParseShare(tenant, queue)
	if kernel.IsShare(queue) && err == nil {
		return storedIn{tenant, share.Kind, share.Topic}
	}
	return storedIn{tenant, kernel.Plain, queue}
}

// feedsSource reports whether a message in the otherwise queue of a shovel can come back to its source.
func (f *flows) feedsSource(spec *Spec) bool {
	if spec.Otherwise == "" || spec.Source.Remote() || spec.Result != nil {
		return false
	}

	var pending []stop
	for _, from := range f.examples(spec) {
		pending = append(pending, stop{f.topicOf(spec.OtherwiseQueue()), from})
	}

	source := f.sourceOf(spec)
	seen := map[stop]bool{}
	for ; len(pending) > 0 && len(seen) < maxTracedStops; pending = pending[1:] {
		at := pending[0]
		if at.storedIn == source {
			return true
		}
		if !seen[at] {
			seen[at] = true
			pending = append(pending, f.after(at)...)
		}
	}
	return false
}

// wildcards turns a binding key or an MQTT filter into a name that it matches.
var wildcards = strings.NewReplacer("#", "x", "*", "x", "+", "x")

// examples returns an address for each way in which messages reach the source of a shovel.
func (f *flows) examples(spec *Spec) []address {
	e, source := &spec.Source, f.sourceOf(spec)
	switch {
	case e.Protocol == MQTT:
		return []address{mqttAddress(wildcards.Replace(e.Topic))}
	case source.kind != kernel.Plain:
		return []address{mqttAddress(wildcards.Replace(source.name))}
	case e.Exchange != nil:
		return []address{amqpAddress(*e.Exchange, wildcards.Replace(orElse(e.Key, "")))}
	}

	list := []address{amqpAddress(kernel.ExchangeDefault, source.name)}
	f.state.BindingsTo(source.tenant, source.name, false, func(b *catalog.Binding) {
		list = append(list, amqpAddress(b.Exchange, wildcards.Replace(b.Key)))
	})
	return list
}

// after returns where a message goes next.
func (f *flows) after(at stop) (next []stop) {
	for _, spec := range f.readers[at.storedIn] {
		if spec.Otherwise != "" {
			next = append(next, stop{f.topicOf(spec.OtherwiseQueue()), at.address})
		}
		next = append(next, f.atTarget(spec, at.address)...)
	}

	topic, ok := f.state.Topic(at.tenant, at.kind, at.name)
	if !ok {
		return next
	}
	f.state.ShareGroupsOf(topic.ID, func(g *catalog.ShareGroup) {
		if g.Route != nil {
			next = append(next, f.routed(g.Route, at.address)...)
			return
		}
		limits := f.view.Limits(topic, g)
		if limits != nil && limits.DeadLetter {
			to := amqpAddress(limits.DeadLetterExchange, orElse(limits.DeadLetterKey, at.address.key))
			next = append(next, f.published(at.tenant, to)...)
		}
	})
	return next
}

// atTarget returns where a shovel puts a message in this cluster.
func (f *flows) atTarget(spec *Spec, from address) []stop {
	var m Message
	switch e := &spec.Target; {
	case e.Remote() || setDestination(&m, spec, from) != nil:
		return nil
	case e.Protocol == MQTT:
		return f.published(e.Tenant, mqttAddress(m.Key))
	case e.Protocol == Kafka || (e.Queue != "" && spec.KeepAddress):
		return []stop{{f.topicOf(e.Tenant, m.Key), from}}
	case e.Queue != "":
		return []stop{{f.topicOf(e.Tenant, m.Key), amqpAddress(m.Exchange, m.Key)}}
	default:
		return f.published(e.Tenant, amqpAddress(m.Exchange, cmp.Or(m.ExactTopic, m.Key)))
	}
}

// routed returns where a topic route puts a message.
func (f *flows) routed(r *kernel.TopicRoute, from address) []stop {
	template, err := routing.ParseTemplate(r.Template, !r.ToExchange)
	if err != nil {
		return nil
	}

	name, err := template.Expand(nil, &kernel.Record{Key: []byte(cmp.Or(from.topic, from.key))})
	switch {
	case err != nil:
		return nil
	case r.ToExchange:
		return f.published(r.Tenant, amqpAddress(r.Exchange, string(name)))
	}
	return f.published(r.Tenant, mqttAddress(string(name)))
}

// published returns the topics that store a message which is published to an address.
func (f *flows) published(tenant string, to address) (stops []stop) {
	if to.exchange == kernel.ExchangeDefault {
		return []stop{{f.topicOf(tenant, to.key), to}}
	}
	t, ok := f.view.Tenant(tenant)
	if !ok {
		return nil
	}

	var match routing.Match
	t.Table().Route(&match, to.exchange, &routing.Message{Key: cmp.Or(to.topic, to.key)})
	for _, topic := range match.Topics {
		isReplaced := f.added != nil && topic.IsCollector() && topic.Collector.Shovel == f.added.key()
		if !isReplaced {
			stops = append(stops, stop{storedIn{tenant, topic.Kind, topic.Name}, to})
		}
	}

	if f.added != nil && f.added.Source.Tenant == tenant && wouldCollect(t.Table(), &f.added.Source, to) {
		stops = append(stops, stop{f.sourceOf(f.added), to})
	}
	return stops
}

// wouldCollect reports whether a source gets a message that is published to an address, once its queue is bound.
func wouldCollect(table *routing.Table, e *Endpoint, to address) bool {
	if e.Protocol == MQTT {
		return to.exchange == kernel.ExchangeTopic && access.Overlaps(e.Topic, to.name)
	}
	if e.Exchange == nil || *e.Exchange != to.exchange {
		return false
	}

	key := orElse(e.Key, "")
	switch x, _, _ := table.Exchange(to.exchange); x.RoutingType() {
	case kernel.Fanout:
		return true
	case kernel.Topics:
		return access.Overlaps(kernel.NameOfKey(key), to.name)
	}
	return key == to.key
}
