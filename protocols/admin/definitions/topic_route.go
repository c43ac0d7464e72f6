package definitions

import (
	"cmp"
	"fmt"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// DescribeRoute returns the JSON form of a route, with vhost in place of its tenant.
func DescribeRoute(r *kernel.TopicRoute, vhost string) api.RouteDefinition {
	route := api.RouteDefinition{
		Name:       r.Name,
		VHost:      vhost,
		Topic:      r.Topic,
		Template:   r.Template,
		QoS:        &r.QoS,
		Retain:     r.Retain,
		DeadLetter: r.DeadLetter,
		User:       r.Owner.User(),
		Orphaned:   api.Bool(r.Owner.Orphaned()),
	}
	if r.ToExchange {
		route.Exchange = &r.Exchange
	}
	return route
}

// ParseRoute returns the route that r describes. It does not validate it.
func ParseRoute(r *api.RouteDefinition) kernel.TopicRoute {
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
func (p *Plan) addRoute(route *api.RouteDefinition) error {
	r := ParseRoute(route)
	if err := p.needVHost(r.Tenant); err != nil {
		return err
	}

	var stored kernel.Owner
	t, _ := p.after.View.Tenant(r.Tenant)
	if old, ok := t.Routes().Get(r.Name); ok {
		stored = old.Route.Owner
	}
	owner, err := p.transferOwner(r.Tenant, Ownership{User: route.User, Orphaned: route.Orphaned, Kept: route.Kept}, stored)
	r.Owner = owner
	if err := cmp.Or(err, topology.CheckRoute(&r)); err != nil {
		return err
	}

	// An operator could create a route that waits for its destinations.
	for _, name := range []string{r.Topic, r.DeadLetter} {
		if name != "" && !hasDestination(p.after, r.Tenant, name) {
			return fmt.Errorf("no topic or queue '%s' in vhost '%s'", name, r.Tenant)
		}
	}
	if _, ok := p.routingType(r.Tenant, r.Exchange); !ok {
		return topology.NoExchange(r.Tenant, r.Exchange)
	}

	if err = p.try(r.Tenant, func(c *topology.Client) error { return errorOf(c.PutRoute(r, false)) }); err == nil {
		p.routes = append(p.routes, inVHost[kernel.TopicRoute]{r.Tenant, r})
	}
	return err
}
