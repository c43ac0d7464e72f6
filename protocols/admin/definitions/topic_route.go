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
	Exchange   *string `json:"exchange,omitempty"` // absent for a route to MQTT
	Template   string  `json:"template"`
	QoS        *uint8  `json:"qos"` // 1 by default
	Retain     bool    `json:"retain"`
	DeadLetter string  `json:"dead_letter,omitempty"`
	User       string  `json:"user"`
	// Orphaned and Kept are read only from definitions files.
	Orphaned Bool            `json:"orphaned,omitempty"`
	Kept     KeptPermissions `json:"kept_permissions,omitempty"`
}

// DescribeRoute returns the JSON form of a route, with vhost in place of its tenant.
func DescribeRoute(r *kernel.TopicRoute, vhost string) Route {
	route := Route{
		r.Name, vhost, r.Topic, nil, r.Template, &r.QoS, r.Retain, r.DeadLetter, r.Owner.User(), Bool(r.Owner.Orphaned()), nil,
	}
	if r.ToExchange {
		route.Exchange = &r.Exchange
	}
	return route
}

// Parse returns the route that r describes. It does not validate it.
func (r *Route) Parse() kernel.TopicRoute {
	topicRoute := kernel.TopicRoute{
		Tenant:     r.VHost,
		Name:       r.Name,
		Topic:      r.Topic,
		Template:   r.Template,
		QoS:        1,
		Retain:     r.Retain,
		DeadLetter: r.DeadLetter,
		Owner:      kernel.NewOwner(r.User),
	}
	if r.Exchange != nil {
		topicRoute.ToExchange, topicRoute.Exchange = true, *r.Exchange
	}
	if topicRoute.Exchange == kernel.DefaultExchangeResource {
		topicRoute.Exchange = kernel.ExchangeDefault
	}
	if r.QoS != nil {
		topicRoute.QoS = *r.QoS
	}
	return topicRoute
}

// addRoute plans a route of a definitions file.
func (p *Plan) addRoute(route *Route) error {
	r := route.Parse()
	var stored kernel.TopicRoute
	count, exists := 0, false
	if t, ok := p.b.View.Tenant(r.Tenant); ok {
		count = t.Routes().Len()
		if old, ok := t.Routes().Get(r.Name); ok {
			stored, exists = *old.Route, true
		}
	}

	owner, err := p.transferOwner(r.Tenant, Ownership{User: route.User, Orphaned: route.Orphaned, Kept: route.Kept}, stored.Owner)
	r.Owner = owner
	if err := cmp.Or(err, topology.CheckRoute(&r)); err != nil {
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
	if exists && stored.Topic != r.Topic {
		return errors.New("a route of that name reads another topic")
	}

	limit := p.b.Topology.Limits().Routes
	if !exists && !p.routeCounts.admit(objectKey{r.Tenant, r.Name}, func() int { return count }, limit) {
		return fmt.Errorf("too many routes in the tenant (limit %d, topics.max_routes)", limit)
	}
	p.routes = append(p.routes, inVHost[kernel.TopicRoute]{r.Tenant, r})
	return nil
}
