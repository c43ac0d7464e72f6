package publish

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/metacache"
	"github.com/trivium-mq/trivium/kernel/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// A round takes at most routeRoundRecords, and stops taking at routeRoundBytes. The next
	// round is read while the current one is stored.
	routeRoundRecords = 4096
	routeRoundBytes   = 1 << 20
	// A blocked route retries after routeRetryMin, doubling up to routeRetryMax.
	routeRetryMin = 10 * time.Millisecond
	routeRetryMax = time.Second
	// routeStopWait is how long a stopping route waits for its round, so that a clean
	// restart does not repeat it.
	routeStopWait = time.Second

	// headerRouted names a route that the message has passed. There is one per route.
	headerRouted = kernel.HeaderReserved + "routed"
	// maxRouteHops bounds the copies that routes in a cycle can make of one record.
	maxRouteHops = 4
)

// republisher runs one topic route. It publishes in rounds, in the order of delivery, and
// settles a record only once it and all earlier ones have an outcome. A retry or a new
// leader therefore repeats a suffix of each partition and skips nothing.
type republisher struct {
	s      *Service
	t      *metacache.Tenant
	leader *leader.Leader
	group  *catalog.ShareGroup // as of the start
	ctx    context.Context     // ends with the route or the term
	cancel context.CancelFunc
	routed atomic.Uint64

	consumer datagroup.Consumer // set before the first delivery
	arrived  chan struct{}      // signaled when next gets records
	stored   chan struct{}      // signaled when inFlight may have reached 0

	// Only run sets these, between rounds.
	route     *compiledRoute
	publisher *Publisher
	record    kernel.Record
	address   []byte

	mu                     sync.Mutex // guards what follows
	next                   []routedRecord
	nextBytes              int
	credit                 int            // granted and not used
	round                  []routedRecord // being published; tokens index it
	inFlight               int
	rejected               uint64
	blocked, lastRejection error
}

// routedRecord is a record that a route holds.
type routedRecord struct {
	view      *kernel.View
	partition int32
	offset    int64
	err       error // outcome of the latest attempt
	unusable  bool  // err is final
}

func (m routedRecord) mustRetry() bool { return m.err != nil && !m.unusable }

// compiledRoute is a route with its parsed template. It is immutable.
type compiledRoute struct {
	*kernel.TopicRoute
	template *routing.Template
}

func newRepublisher(ctx context.Context, cancel context.CancelFunc, s *Service, t *metacache.Tenant, l *leader.Leader, g *catalog.ShareGroup) *republisher {
	return &republisher{s: s, t: t, leader: l, group: g, ctx: ctx, cancel: cancel, arrived: make(chan struct{}, 1), stored: make(chan struct{}, 1)}
}

func (p *republisher) status() RouteStatus {
	p.mu.Lock()
	defer p.mu.Unlock()
	return RouteStatus{p.routed.Load(), p.rejected, p.blocked, p.lastRejection}
}

// run routes records until p.ctx ends.
func (p *republisher) run() {
	joined := p.retry(func() (err error) {
		g := p.group
		req := &datagroup.JoinRequest{Topic: g.Topic, Group: g.Address.Group, Revision: g.Created, Options: kernel.ConsumerOptions{Tag: g.Route.Name}}
		p.consumer, err = p.leader.Join(p.ctx, req, p)
		return err
	})
	if !joined {
		return
	}
	defer p.consumer.Leave()
	for p.ctx.Err() == nil {
		records := p.take()
		attempt := func() (err error) {
			records, err = p.publishRound(records)
			return err
		}
		for more := true; more; {
			more = p.retry(attempt) && len(records) > 0 && p.ctx.Err() == nil
		}
		select {
		case <-p.arrived:
		case <-p.ctx.Done():
		}
	}
}

// retry calls attempt until it succeeds, and reports false if the route ends first.
func (p *republisher) retry(attempt func() error) bool {
	logged := false
	for pause := routeRetryMin; ; pause = min(2*pause, routeRetryMax) {
		err := attempt()
		if p.ctx.Err() != nil {
			return err == nil
		}
		p.mu.Lock()
		p.blocked = err
		p.mu.Unlock()
		if err == nil {
			return true
		}
		if pause == routeRetryMax && !logged {
			logged = true
			p.s.cfg.Logger.Warn().Err(err).Str("vhost", p.t.Name()).Str("route", p.group.Route.Name).
				Msg("failed to publish for a route; its records wait in the topic and it keeps retrying")
		}
		select {
		case <-time.After(pause):
		case <-p.ctx.Done():
			return false
		}
	}
}

// Deliver implements kernel.Receiver.
func (p *republisher) Deliver(batch []kernel.Delivery) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range batch {
		d := &batch[i]
		p.next = append(p.next, routedRecord{view: d.Record.Clone(), partition: d.Partition, offset: d.Offset})
		p.nextBytes += d.Record.Size
	}
	p.credit -= len(batch)
	if p.nextBytes >= routeRoundBytes && p.credit > 0 {
		p.consumer.Credit(-p.credit)
		p.credit = 0
	}
	kernel.Signal(p.arrived)
}

// Ended implements kernel.Receiver.
func (p *republisher) Ended(error) { p.cancel() }

// take returns the delivered records and asks for the next round.
func (p *republisher) take() []routedRecord {
	p.mu.Lock()
	records, more := p.next, routeRoundRecords-p.credit
	p.next = nil
	p.nextBytes = 0
	p.credit = routeRoundRecords
	p.mu.Unlock()
	p.consumer.Credit(more)
	return records
}

// publishRound publishes records and settles as many as it can. It returns the rest, which
// must be retried, and an error if it made no progress.
func (p *republisher) publishRound(records []routedRecord) ([]routedRecord, error) {
	if err := p.s.awaitLease(p.ctx); err != nil {
		return records, err
	}
	r, err := p.currentRoute()
	if err != nil {
		return records, err
	}
	// A full queue blocks a route to an exchange, and the retries must not fill its other
	// queues. It does not block a route to MQTT, where one client could stop all others.
	p.publisher.atomic = r.ToExchange

	p.mu.Lock()
	p.round = records
	p.mu.Unlock()
	n := 0
	for proceed := true; proceed && n < len(records) && p.ctx.Err() == nil; n++ {
		proceed = p.publish(r, n)
	}
	if !p.awaitOutcomes() {
		return records, p.ctx.Err()
	}
	if failed := slices.IndexFunc(records[:n], routedRecord.mustRetry); failed == 0 {
		return records, records[0].err
	} else if failed > 0 {
		n = failed
	}
	for i := range n {
		p.settle(r, &records[i])
	}
	return records[n:], nil
}

// currentRoute returns the route's definition, if its user may publish, and sets p.publisher.
func (p *republisher) currentRoute() (*compiledRoute, error) {
	g, ok := p.t.Group(p.group.Address)
	if !ok || g.Created != p.group.Created {
		p.cancel()
		return nil, p.ctx.Err()
	}
	if p.route == nil || p.route.TopicRoute != g.Route {
		template, err := routing.ParseTemplate(g.Route.Template, !g.Route.ToExchange)
		if err != nil {
			return nil, err
		}
		p.route, p.publisher = &compiledRoute{g.Route, template}, p.s.newPublisher(p.s.cfg.Topology.Actor(p.t, g.Route.User), p.ctx.Done(), p)
	}
	return p.route, p.publisher.client.AllowRoute(g.Route)
}

// errNoQueue is the outcome of a publish to an exchange that matches no binding.
var errNoQueue = errors.New("no queue matches the routing key")

// publish starts the publish of one record of the round, and reports whether later records
// may follow it.
func (p *republisher) publish(r *compiledRoute, i int) (proceed bool) {
	p.mu.Lock()
	m := &p.round[i]
	m.err, m.unusable = nil, false
	p.inFlight++
	p.mu.Unlock()

	address, opt, err := p.convert(r, m.view)
	unusable := err != nil
	if err == nil {
		err = p.send(r, address, opt, uint64(i))
		unusable = err != nil && p.isFinal(r, err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		m.err, m.unusable = err, unusable
		p.inFlight--
	}
	return !m.mustRetry()
}

// send publishes p.record. Completed follows unless it returns an error.
func (p *republisher) send(r *compiledRoute, address string, opt kernel.PublishOptions, token uint64) (err error) {
	switch {
	case r.ToExchange:
		var matched int
		if matched, err = p.publisher.ToExchange(r.Exchange, address, &p.record, opt, token); err == nil && matched == 0 {
			err = errNoQueue
		}
	case r.Retain:
		_, err = p.publisher.Retain(address, &p.record, token)
	default:
		_, err = p.publisher.ToTopic(address, &p.record, token)
	}
	return err
}

// isFinal reports whether a failed publish is the fault of the record, not of the route.
func (p *republisher) isFinal(r *compiledRoute, err error) bool {
	switch kernel.CodeOf(err) {
	case kernel.CodeTooLarge, kernel.CodeInvalidName:
		return true
	case kernel.CodeAccessRefused: // a topic permission, unless access was just revoked
		return p.publisher.client.AllowRoute(r.TopicRoute) == nil
	}
	if errors.Is(err, kernel.ErrQueueFull) {
		return !r.ToExchange
	}
	return errors.Is(err, errNoQueue)
}

// Completed implements kernel.Completion.
func (p *republisher) Completed(token uint64, res kernel.Result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.round[token].err, p.round[token].unusable = res.Err, res.Err != nil && p.isFinal(p.route, res.Err)
	p.inFlight--
}

// Flush implements kernel.Completion.
func (p *republisher) Flush() { kernel.Signal(p.stored) }

// awaitOutcomes waits for the publishes of the round. It returns false if the route ended
// before all outcomes were known.
func (p *republisher) awaitOutcomes() bool {
	ended := p.ctx.Done()
	var timeout <-chan time.Time
	for {
		p.mu.Lock()
		done := p.inFlight == 0
		if done {
			p.round = nil
		}
		p.mu.Unlock()
		if done {
			return true
		}
		select {
		case <-p.stored:
		case <-ended:
			ended, timeout = nil, time.After(routeStopWait)
		case <-timeout:
			return false
		}
	}
}

// settle accepts a published record, and dead-letters or discards an unusable one.
func (p *republisher) settle(r *compiledRoute, m *routedRecord) {
	if m.err == nil {
		p.routed.Add(1)
		p.consumer.Settle(kernel.Accept, m.partition, m.offset, m.offset)
		return
	}
	reason := fmt.Errorf("partition %d, offset %d: %w", m.partition, m.offset, m.err)
	p.mu.Lock()
	p.rejected, p.lastRejection = p.rejected+1, reason
	p.mu.Unlock()
	addr := r.Address()
	if r.DeadLetter != "" && !wasDeadLettered(m.view, metacache.QueueName(addr)) {
		p.consumer.Settle(kernel.Reject, m.partition, m.offset, m.offset)
		return
	}
	source := addr.DiscardSource()
	source.Err = reason
	p.s.cfg.Discards.Add(kernel.DiscardRouteFailed, 1, source)
	p.consumer.Settle(kernel.Accept, m.partition, m.offset, m.offset)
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

// headerDigits holds the header values "0", "1" and "2".
var headerDigits = [...][]byte{[]byte("0"), []byte("1"), []byte("2")}

// convert sets p.record to the message that the route publishes for v, and returns its
// topic name or routing key. An error means that the record is unusable.
func (p *republisher) convert(r *compiledRoute, v *kernel.View) (address string, opt kernel.PublishOptions, err error) {
	m := &p.record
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
			opt.Fields = p.s.cfg.Tables.Fields(value)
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
	if p.address, err = r.template.Expand(p.address[:0], m); err != nil {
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
	if m.Key == nil || string(m.Key) == string(p.address) {
		m.Key = p.address
	} else {
		add(kernel.HeaderRoute, p.address)
	}
	if !own {
		add(kernel.HeaderFromKafka, headerDigits[1])
	}
	add(headerRouted, []byte(r.Name))
	return string(p.address), opt, nil
}
