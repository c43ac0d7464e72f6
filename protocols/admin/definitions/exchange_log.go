package definitions

import (
	"cmp"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// addExchangeLog plans an exchange log of a definitions file. A missing topic is created.
func (p *Plan) addExchangeLog(d *api.ExchangeLogDefinition) error {
	exchange := ExchangeName(d.Exchange)
	name := cmp.Or(d.Topic, topology.DefaultLogTopic(exchange))
	if err := p.needVHost(d.VHost); err != nil {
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

	spec := topology.ExchangeLogSpec{
		Exchange: exchange,
		Owner:    owner,
		Topic:    topology.TopicSpec{Name: name, Partitions: 1, Retention: kernel.RetainWeek},
	}
	if err = p.try(d.VHost, func(c *topology.Client) error { return errorOf(c.PutExchangeLog(spec)) }); err == nil {
		p.exchangeLogs = append(p.exchangeLogs, inVHost[topology.ExchangeLogSpec]{d.VHost, spec})
	}
	return err
}
