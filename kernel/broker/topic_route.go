package broker

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/route"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A topic route is an owner group whose only consumer, a republisher, runs in the broker.
// The definition is part of the group, so both are created, loaded and deleted together.

const (
	kindRoute = "route"
	// maxRouteName leaves room for the prefix of the group name.
	maxRouteName = 200
)

// CheckRoute validates a route without looking at other objects. Errors: CodeInvalidName,
// CodeInvalid.
func CheckRoute(r *kernel.TopicRoute) error {
	_, err := compileRoute(r)
	return err
}

// compiledRoute is a valid route with its parsed template. It is immutable.
type compiledRoute struct {
	kernel.TopicRoute
	template *route.Template
}

func compileRoute(r *kernel.TopicRoute) (*compiledRoute, error) {
	if err := cmp.Or(kernel.CheckName(kindRoute, r.Name), kernel.CheckName(KindTopic, r.Topic)); err != nil {
		return nil, err
	}
	template, err := route.ParseTemplate(r.Template, !r.ToExchange)
	var problem string
	switch {
	case err != nil:
		problem = err.Error()
	case len(r.Name) > maxRouteName:
		return nil, kernel.Errorf(kernel.CodeInvalidName, kindRoute, r.Name, "route name is longer than %d bytes", maxRouteName)
	case r.QoS > 2:
		problem = "qos must be 0, 1 or 2"
	case r.Retain && r.ToExchange:
		problem = "only a route to MQTT can retain messages"
	case r.DeadLetter == r.Topic:
		problem = "a route cannot dead-letter to its own topic"
	case r.User == "":
		problem = "a route needs a user whose permissions apply"
	default:
		return &compiledRoute{*r, template}, nil
	}
	return nil, kernel.Errorf(kernel.CodeInvalid, kindRoute, r.Name, "%s", problem)
}

// routeConn returns a connection that acts as a route's user. It is not registered, so it
// is neither listed nor counted, and needs no Close.
func (t *tenant) routeConn(user string) *Conn {
	return &Conn{b: t.b, tenant: t, identity: kernel.Identity{User: user, Tenant: t.name}, counters: &Counters{Discards: t.b.node.Discards}}
}

// allowRoute checks that the user may read a route's topic and write to its destinations,
// and that those exist. Topic permissions depend on the record and are checked per publish.
func (c *Conn) allowRoute(r *kernel.TopicRoute) error {
	exchange := kernel.ExchangeTopic
	if r.ToExchange {
		exchange = r.Exchange
	}
	if err := cmp.Or(c.allow(kernel.Read, KindTopic, r.Topic), c.allow(kernel.Write, KindExchange, exchange)); err != nil {
		return err
	}
	table := c.tenant.table.Load()
	if x, _, ok := table.Exchange(exchange); !ok && exchange != kernel.ExchangeDefault {
		return c.tenant.noExchange(exchange)
	} else if ok && x.Internal {
		return kernel.Errorf(kernel.CodeAccessRefused, KindExchange, exchange, "cannot publish to internal exchange '%s' in vhost '%s'", exchange, c.tenant.name)
	}
	if r.DeadLetter == "" {
		return nil
	}
	if err := c.allow(kernel.Write, KindTopic, r.DeadLetter); err != nil {
		return err
	}
	topic, ok := table.Topic(kernel.Plain, r.DeadLetter)
	if !ok {
		return c.tenant.noQueue(r.DeadLetter)
	}
	return c.usable(topic)
}

// routeLimits returns the limits of a route's group.
func routeLimits(r *kernel.TopicRoute) *kernel.Limits {
	if r.DeadLetter == "" {
		return nil
	}
	l := kernel.NoLimits()
	l.DeadLetter, l.DeadLetterExchange, l.DeadLetterKey = true, kernel.ExchangeDefault, &r.DeadLetter
	return &l
}

// PutRoute creates or replaces a route in the connection's tenant. A new route starts at the
// end of its topic unless fromStart is set; a replaced one keeps its position.
//
// The caller decides who may name r.User. That user needs the permissions of allowRoute,
// except on a connection from Operate, which may create a route that starts out blocked.
// Errors: those of CheckRoute, CodeAccessRefused, CodeNotFound, CodeLimit, and
// CodePrecondition if the route exists on another topic.
func (c *Conn) PutRoute(r kernel.TopicRoute, fromStart bool) (created bool, err error) {
	if err := c.begin(); err != nil {
		return false, err
	}
	defer c.end()
	t := c.tenant
	r.Tenant = t.name
	compiled, err := compileRoute(&r)
	if err == nil && !c.operator {
		err = t.routeConn(r.User).allowRoute(&r)
	}
	if err != nil {
		return false, err
	}
	t.routesMu.Lock()
	defer t.routesMu.Unlock()
	defer t.names.lock(lockRequest{topicLockKey(r.Topic), true})()
	topic, ok := t.table.Load().Topic(kernel.Plain, r.Topic)
	if !ok || topic.Volatile || topic.Internal {
		return false, noTopic(r.Topic)
	}
	t.mu.Lock()
	old, count := t.routes[r.Name], len(t.routes)
	t.mu.Unlock()
	switch {
	case old != nil:
		return false, t.replaceRoute(old, compiled)
	case count >= t.b.limits.Routes:
		err := kernel.Errorf(kernel.CodeLimit, kindRoute, r.Name, "too many routes in the vhost (limit %d, topics.max_routes)", t.b.limits.Routes)
		t.b.limitLog.Warn().Err(err).Str("vhost", t.name).Msg("refused to create a route")
		return false, err
	}
	if !topic.ExpiresAt.IsZero() {
		if err := t.keep(topic.Topic); err != nil {
			return false, err
		}
	}
	ctx, cancel := t.b.changeContext()
	defer cancel()
	_, err = t.createGroup(ctx, topic.Topic, catalog.Group{Address: r.Address(), Owner: true, FromStart: fromStart, Route: &r}, nil)
	return err == nil, err
}

// replaceRoute changes the definition of a running route. The topic of next is locked.
func (t *tenant) replaceRoute(p *republisher, next *compiledRoute) error {
	if topic := p.route.Load().Topic; topic != next.Topic {
		return kernel.Errorf(kernel.CodePrecondition, kindRoute, next.Name, "route '%s' reads topic '%s'; delete it to change the topic", next.Name, topic)
	}
	ctx, cancel := t.b.changeContext()
	defer cancel()
	spec := p.group.spec
	spec.Route = &next.TopicRoute
	if err := t.b.commit(ctx, catalog.PutGroup{Group: spec}); err != nil {
		return err
	}
	if err := t.setLimits(ctx, p.group, routeLimits(spec.Route)); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	p.group.spec.Route = spec.Route
	p.route.Store(next)
	return nil
}

// DeleteRoute deletes a route. The caller decides who may do so. Errors: CodeNotFound.
func (c *Conn) DeleteRoute(name string) error {
	if err := c.begin(); err != nil {
		return err
	}
	defer c.end()
	t := c.tenant
	t.routesMu.Lock()
	defer t.routesMu.Unlock()
	t.mu.Lock()
	p := t.routes[name]
	t.mu.Unlock()
	missing := kernel.Errorf(kernel.CodeNotFound, kindRoute, name, "no route '%s' in vhost '%s'", name, t.name)
	if p == nil {
		return missing
	}
	defer t.lockTopicFor(p.route.Load().Topic)()
	topic, ok := t.table.Load().TopicByID(p.group.spec.Topic)
	if !ok {
		return missing
	}
	ctx, cancel := t.b.changeContext()
	defer cancel()
	if err := t.dropGroup(ctx, topic.Topic, p.group); err != nil {
		return err
	}
	return t.dropIfUnread(ctx, topic.ID)
}

// startRoute starts the republisher of a group that belongs to a route. tenant.mu is held.
func (t *tenant) startRoute(g *group) {
	if g.spec.Route == nil {
		return
	}
	r, err := compileRoute(g.spec.Route)
	if err != nil {
		t.b.log.Error().Err(err).Str("vhost", t.name).Msg("failed to load a route; it will not publish")
		return
	}
	p := newRepublisher(t, g, r)
	t.routes[r.Name] = p
	t.b.watcher.Go(p.run)
}

// stopRoute undoes startRoute without waiting. tenant.mu is held.
func (t *tenant) stopRoute(g *group) {
	if name, ok := g.spec.Address.Route(); ok && t.routes[name] != nil {
		t.routes[name].cancel()
		delete(t.routes, name)
	}
}

// RouteStatus is a route with its progress. Counts start at zero with each leader.
type RouteStatus struct {
	kernel.TopicRoute
	Lag      int64 // records that are not routed yet
	Routed   uint64
	Rejected uint64 // unusable records
	// Blocked is why the route is waiting, and LastRejection why the latest unusable record
	// was rejected. Both may be nil.
	Blocked, LastRejection error
}

// Routes lists the routes of a tenant by name.
func (b *Broker) Routes(tenant string) (list []RouteStatus) {
	t, ok := b.tenant(tenant)
	if !ok {
		return nil
	}
	t.mu.Lock()
	for _, p := range t.routes {
		list = append(list, p.status())
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(x, y RouteStatus) int { return cmp.Compare(x.Name, y.Name) })
	return list
}
