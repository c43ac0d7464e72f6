package definitions

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// Route is a topic route in requests, responses and definitions files.
type Route struct {
	Name       string  `json:"name"`
	VHost      string  `json:"vhost,omitempty"`
	Topic      string  `json:"topic"`
	Exchange   *string `json:"exchange,omitempty"` // nil for a route to MQTT
	Template   string  `json:"template"`
	QoS        *uint8  `json:"qos"` // nil means 1
	Retain     bool    `json:"retain"`
	DeadLetter string  `json:"dead_letter,omitempty"`
	User       string  `json:"user"`
}

// DescribeRoute returns the JSON form of a route, with vhost in place of its tenant.
func DescribeRoute(r *kernel.TopicRoute, vhost string) Route {
	d := Route{r.Name, vhost, r.Topic, nil, r.Template, &r.QoS, r.Retain, r.DeadLetter, r.User}
	if r.ToExchange {
		d.Exchange = &r.Exchange
	}
	return d
}

// Parse returns the route that d describes. It does not validate it.
func (d *Route) Parse() kernel.TopicRoute {
	r := kernel.TopicRoute{
		Tenant: d.VHost, Name: d.Name, Topic: d.Topic, Template: d.Template, QoS: 1, Retain: d.Retain, DeadLetter: d.DeadLetter, User: d.User,
	}
	if d.Exchange != nil {
		r.ToExchange, r.Exchange = true, *d.Exchange
	}
	if r.Exchange == kernel.DefaultExchangeResource {
		r.Exchange = kernel.ExchangeDefault
	}
	if d.QoS != nil {
		r.QoS = *d.QoS
	}
	return r
}

// addRoute plans a route of a definitions file.
func (p *Plan) addRoute(d *Route) error {
	r := d.Parse()
	if err := cmp.Or(topology.CheckRoute(&r), p.checkGrant(r.User, r.Tenant)); err != nil {
		return err
	}
	for _, name := range []string{r.Topic, r.DeadLetter} {
		if name != "" && !p.hasDestination(r.Tenant, name) {
			return fmt.Errorf("no topic or queue '%s' in vhost '%s'", name, r.Tenant)
		}
	}
	if _, ok := p.routingType(r.Tenant, r.Exchange); r.Exchange != kernel.ExchangeDefault && !ok {
		return fmt.Errorf("no exchange '%s' in vhost '%s'", r.Exchange, r.Tenant)
	}
	other := func(a kernel.ShareGroupAddress) bool {
		name, isRoute := a.Route()
		return isRoute && a.Tenant == r.Tenant && name == r.Name && a.Topic != r.Topic
	}
	if len(p.b.Status.ShareGroups(other)) > 0 {
		return errors.New("a route of that name reads another topic")
	}
	p.routes = append(p.routes, inVHost[kernel.TopicRoute]{r.Tenant, r})
	return nil
}
