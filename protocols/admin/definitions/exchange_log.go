package definitions

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// addExchangeLog plans an exchange log of a definitions file. A missing topic is created.
func (p *Plan) addExchangeLog(d *api.ExchangeLogDefinition) error {
	exchange := ExchangeName(d.Exchange)
	name := cmp.Or(d.Topic, topology.DefaultLogTopic(exchange))
	if err := cmp.Or(p.needVHost(d.VHost), topology.CheckExchangeLog(exchange, name)); err != nil {
		return err
	}

	var stored kernel.Owner
	if old, ok := p.b.View.State().ExchangeLog(d.VHost, exchange); ok {
		stored = old.Owner
	}
	owner, err := p.transferOwner(d.VHost, Ownership{User: d.User, Orphaned: d.Orphaned, Kept: d.Kept}, stored)
	if err != nil {
		return err
	}
	if _, ok := p.routingType(d.VHost, exchange); !ok {
		return fmt.Errorf("no exchange '%s' in vhost '%s'", exchange, d.VHost)
	}
	if p.isOnlyQueue(d.VHost, name) {
		return fmt.Errorf("'%s' is a queue; an exchange log needs a topic of its own", name)
	}
	if err := p.addDestination(d.VHost, name); err != nil {
		return err
	}

	spec := topology.ExchangeLogSpec{
		Exchange: exchange,
		Owner:    owner,
		Topic:    topology.TopicSpec{Name: name, Partitions: 1, Retention: kernel.RetainWeek},
	}
	p.exchangeLogs = append(p.exchangeLogs, inVHost[topology.ExchangeLogSpec]{d.VHost, spec})
	return nil
}

// isOnlyQueue reports whether a name will be that of a queue which was not created as a topic.
func (p *Plan) isOnlyQueue(vhost, name string) bool {
	planned := p.queueNames[objectKey{vhost, name}]
	state := p.b.View.State()
	if t, ok := state.Topic(vhost, kernel.Plain, name); ok {
		return !t.Log && (planned || topology.IsQueue(state, t))
	}
	return planned && !slices.ContainsFunc(p.topics, func(t inVHost[topology.TopicSpec]) bool {
		return t.vhost == vhost && t.object.Name == name
	})
}
