package definitions

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// ExchangeLog is an exchange log in responses and definitions files.
type ExchangeLog struct {
	Exchange string          `json:"exchange"`
	VHost    string          `json:"vhost,omitempty"`
	Topic    string          `json:"topic"`
	User     string          `json:"user,omitempty"`     // empty: no permissions apply
	Orphaned Bool            `json:"orphaned,omitempty"` // the user was deleted
	Kept     KeptPermissions `json:"kept_permissions,omitempty"`
}

// addExchangeLog plans an exchange log of a definitions file. A missing topic is created.
func (p *Plan) addExchangeLog(d *ExchangeLog) error {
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
