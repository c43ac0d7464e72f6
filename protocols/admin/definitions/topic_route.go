package definitions

import (
	"cmp"
	"errors"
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
