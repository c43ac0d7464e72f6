package shovel

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// headerRouted names a route that the message has passed. There is one per route.
	headerRouted = kernel.HeaderReserved + "routed"
	// maxRouteHops bounds the copies that routes in a cycle can make of one record.
	maxRouteHops = 4
)

// RouteStatus is the progress of a topic route. Counts start at zero with each leader.
type RouteStatus struct {
	Routed   uint64
	Rejected uint64 // unusable records
	// Blocked is why the route is waiting, and LastRejection why the latest unusable record
	// was rejected. Both may be nil.
	Blocked, LastRejection error
}

// routeTask runs a topic route. Its source is the route's share group. Unlike a shovel it is not
// blocked by an unusable record, which it dead-letters or discards.
type routeTask struct {
	runner
	s      *Service
	tenant *metacache.Tenant
	leader *leader.Leader
	group  *catalog.ShareGroup // as of the start

	route  *kernel.TopicRoute // as of the latest admit
	client *topology.Client   // of the route's user

	countsMu sync.Mutex
	counts   RouteStatus
}

func newRouteTask(s *Service, t *metacache.Tenant, l *leader.Leader, g *catalog.ShareGroup) *routeTask {
	r := &routeTask{s: s, tenant: t, leader: l, group: g}
	r.runner = runner{
		task: r, maxBackoff: defaultMaxBackoff, passRefused: true,
		log: s.cfg.Logger.With().Str("vhost", t.Name()).Str("route", g.Route.Name).Logger(),
	}
	return r
}

func (r *routeTask) status() RouteStatus {
	r.countsMu.Lock()
	status := r.counts
	r.countsMu.Unlock()
	_, status.Blocked, _ = r.state()
	return status
}

// admit also follows changes of the route's definition.
func (r *routeTask) admit(ctx context.Context) error {
	if err := r.s.cfg.Publish.AwaitLease(ctx); err != nil {
		return err
	}
	g, ok := r.tenant.Group(r.group.Address)
	if !ok || g.Created != r.group.Created {
		return errors.New("the route was deleted")
	}
	if r.route != g.Route {
		r.route, r.client = g.Route, r.s.cfg.Topology.Actor(r.tenant, g.Route.User)
		r.closeTarget()
	}
	return r.client.AllowRoute(r.route)
}

func (r *routeTask) openSource(ctx context.Context) (Source, error) {
	topic, ok := r.s.cfg.View.State().TopicByID(r.group.Topic)
	if !ok {
		return nil, topology.NoTopic(r.route.Topic)
	}
	source, err := joinGroup(ctx, r.leader, topic, r.group, r.route.Name, MaxBatch)
	if err != nil {
		return nil, err
	}
	source.refused = r.reject
	return source, nil
}

func (r *routeTask) openTarget(ctx context.Context) (Target, error) {
	template, err := routing.ParseTemplate(r.route.Template, !r.route.ToExchange)
	if err != nil {
		return nil, err
	}
	t := &routeTarget{s: r.s, route: r.route, client: r.client, template: template}
	t.confirms = newConfirms(t.classify, true)
	// A full queue blocks a route to an exchange, and the retries must not fill its other
	// queues. It does not block a route to MQTT, where one client could stop all others.
	t.publisher = r.s.cfg.Publish.NewShovelPublisher(r.client, ctx.Done(), t.confirms, r.route.ToExchange)
	return t, nil
}

func (r *routeTask) prepare(*Message) {}

func (r *routeTask) settled(_ context.Context, _ Source, batch []*Message) error {
	r.countsMu.Lock()
	defer r.countsMu.Unlock()
	for _, m := range batch {
		if m.Err == nil {
			r.counts.Routed++
		}
	}
	return nil
}

// reject counts an unusable record, and returns the outcome that dead-letters or discards it.
func (r *routeTask) reject(m *Message) kernel.Outcome {
	reason := fmt.Errorf("partition %d, offset %d: %w", m.Partition, m.Offset, m.Err)
	r.countsMu.Lock()
	r.counts.Rejected++
	r.counts.LastRejection = reason
	r.countsMu.Unlock()
	addr := r.route.Address()
	if r.route.DeadLetter != "" && !wasDeadLettered(m.View, metacache.QueueName(addr)) {
		return kernel.Reject
	}
	source := addr.DiscardSource()
	source.Err = reason
	r.s.cfg.Discards.Add(kernel.DiscardRouteFailed, 1, source)
	return kernel.Accept
}

// routeTarget publishes for one definition of a route.
type routeTarget struct {
	s         *Service
	route     *kernel.TopicRoute
	client    *topology.Client
	template  *routing.Template
	publisher *publish.Publisher
	confirms  *confirms

	// These are reused for each record.
	record  kernel.Record
	address []byte
}

// Send implements Target.
func (t *routeTarget) Send(ctx context.Context, batch []*Message) error {
	return t.confirms.send(ctx, batch, t.publish)
}

// Close implements Target.
func (t *routeTarget) Close() { t.publisher.Close() }

func (t *routeTarget) publish(m *Message, token uint64) error {
	address, opt, err := t.convert(m.View)
	switch {
	case err != nil:
		return Refusal(err)
	case t.route.ToExchange:
		var matched int
		if matched, err = t.publisher.ToExchange(t.route.Exchange, address, &t.record, opt, token); err == nil && matched == 0 {
			err = ErrUnroutable
		}
	case t.route.Retain:
		_, err = t.publisher.Retain(address, &t.record, token)
	default:
		_, err = t.publisher.ToTopic(address, &t.record, token)
	}
	return err
}

// classify marks the errors that are the fault of the record, not of the route.
func (t *routeTarget) classify(err error) error {
	switch code := kernel.CodeOf(err); {
	case err == error(errUnmatched):
		return nil
	case code == kernel.CodeTooLarge, code == kernel.CodeInvalidName,
		code == kernel.CodeAccessRefused && t.client.AllowRoute(t.route) == nil, // a topic permission
		errors.Is(err, kernel.ErrQueueFull) && !t.route.ToExchange:
		return Refusal(err)
	}
	return err
}

// wasDeadLettered reports whether a record is already a dead letter of the queue. Routes
// that dead-letter to each other's topics would otherwise pass it back and forth forever.
func wasDeadLettered(v *kernel.View, queue string) bool {
	it := v.Headers()
	for name, value, ok := it.Next(); ok && v.IsBrokerEncoded(); name, value, ok = it.Next() {
		if string(name) == kernel.HeaderDeath {
			return slices.ContainsFunc(kernel.ReadDeaths(value), func(d kernel.Death) bool { return d.Queue == queue || d.Truncated })
		}
	}
	return false
}

// convert sets t.record to the message that the route publishes for v, and returns its
// topic name or routing key. An error means that the record is unusable.
func (t *routeTarget) convert(v *kernel.View) (address string, opt kernel.PublishOptions, err error) {
	r, m := t.route, &t.record
	*m = kernel.Record{Key: v.Key, Value: v.Value, Timestamp: v.Timestamp, Headers: m.Headers[:0]}
	add := func(name string, value []byte) { m.Headers = append(m.Headers, kernel.Header{Key: name, Value: value}) }
	opt.Mandatory = true // so that a key never creates a queue

	own, hops := v.IsBrokerEncoded(), 0
	it := v.Headers()
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		name := string(key)
		switch {
		case !own && strings.HasPrefix(name, kernel.HeaderReserved): // forged by a Kafka producer
			continue
		case !own && (name == kernel.HeaderUserID || kernel.IsDeathHeader(name)):
			name = kernel.HeaderUser + name
		case name == kernel.HeaderExchange, name == kernel.HeaderRoute, name == kernel.HeaderQoS,
			name == kernel.HeaderDeliveryMode, name == kernel.HeaderRetain, name == kernel.HeaderOrigin:
			continue
		case name == kernel.HeaderTable:
			opt.Fields = fieldtable.FieldsOf(value)
		case name == headerRouted:
			if string(value) == r.Name {
				return "", opt, errors.New("the record has passed this route before")
			}
			hops++
			if hops == maxRouteHops {
				return "", opt, fmt.Errorf("the record has already passed %d routes", maxRouteHops)
			}
		}
		add(name, value)
	}
	if t.address, err = t.template.Expand(t.address[:0], m); err != nil {
		return "", opt, err
	}

	if r.ToExchange {
		add(kernel.HeaderExchange, []byte(r.Exchange))
	}
	if !r.ToExchange || r.QoS != 1 {
		add(kernel.HeaderQoS, headerDigits[r.QoS])
	}
	if r.Retain {
		add(kernel.HeaderRetain, headerDigits[1])
	}
	if m.Key == nil || string(m.Key) == string(t.address) {
		m.Key = t.address
	} else {
		add(kernel.HeaderRoute, t.address)
	}
	if !own {
		add(kernel.HeaderFromKafka, headerDigits[1])
	}
	add(headerRouted, []byte(r.Name))
	return string(t.address), opt, nil
}

// Run implements leader.Worker.
func (r *routeTask) Run(ctx context.Context) { r.run(ctx) }
