package admin

import (
	"context"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// sampleEvery is the interval between rate samples (RabbitMQ's default). A rate covers
// the last one to two intervals.
const sampleEvery = 5 * time.Second

// maxSamplingShare limits sampling to this fraction of one core. With very many queues
// the interval grows instead.
const maxSamplingShare = 100

// counter indexes counts. Each kind of object uses only some of them.
type counter int

const (
	published counter = iota
	delivered
	redelivered
	settled
	confirmed
	routed
	returned
	dropped
	saturated // nanoseconds
	bytesIn
	bytesOut
	// The rest are gauges, whose rates may be negative.
	ready
	unacked
	numCounters
)

type counts [numCounters]int64

// measure holds the current counts of an object and their rates per second.
type measure struct {
	counts counts
	rates  [numCounters]float64
	// idleSince is when the counts last changed, if that is at least one interval ago.
	idleSince time.Time
}

func (m *measure) add(other *measure) {
	for i := range m.counts {
		m.counts[i] += other.counts[i]
		m.rates[i] += other.rates[i]
	}
}

// rate is the "_details" object of a counter.
type rate struct {
	Rate float64 `json:"rate"`
}

func (m *measure) of(c counter) (int64, rate) { return m.counts[c], rate{m.rates[c]} }

// series keeps the last two samples of each object of one kind. The zero value is ready
// to use, and it is safe for concurrent use.
type series[K comparable] struct {
	mu      sync.Mutex
	objects map[K]*samples
}

type samples struct {
	previous, last sample
	changed        time.Time
}

type sample struct {
	at     time.Time
	counts counts
}

// observe returns the rates of an object and keeps current as a sample if one is due.
func (s *series[K]) observe(key K, now time.Time, current counts) measure {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.objects[key]
	if o == nil || wasReset(&o.last.counts, &current) {
		if s.objects == nil {
			s.objects = map[K]*samples{}
		}
		first := sample{now, current}
		o = &samples{previous: first, last: first, changed: now}
		s.objects[key] = o
	}
	before := o.last.counts
	before[saturated] = current[saturated] // grows while a stalled queue is idle
	if current != before {
		o.changed = now
	}
	// The margin keeps timer jitter from skipping a sample.
	if now.Sub(o.last.at) >= sampleEvery*9/10 {
		o.previous, o.last = o.last, sample{now, current}
	}
	m := measure{counts: current}
	if seconds := now.Sub(o.previous.at).Seconds(); seconds >= 1 {
		for i := range current {
			m.rates[i] = float64(current[i]-o.previous.counts[i]) / seconds
		}
	}
	if now.Sub(o.changed) >= sampleEvery {
		m.idleSince = o.changed
	}
	return m
}

// wasReset reports whether a counter went backwards, as it does when an object is deleted
// and created again.
func wasReset(before, after *counts) bool {
	for c := range ready {
		if c != saturated && after[c] < before[c] {
			return true
		}
	}
	return false
}

// prune forgets the objects that were last sampled before limit.
func (s *series[K]) prune(limit time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, o := range s.objects {
		if o.last.at.Before(limit) {
			delete(s.objects, key)
		}
	}
}

// rates holds the samples of all objects.
type rates struct {
	total     series[struct{}]
	queues    series[kernel.GroupAddress]
	topics    series[kernel.TopicID]
	exchanges series[resourceName]
	clients   series[clientKey]
}

// clientKey identifies a channel, or with channel 0 a connection.
type clientKey struct {
	connection kernel.ConnectionID
	channel    int
}

// clientSampleAge is how long the samples of connections and channels are kept. Only
// requests sample them, because that takes a round trip for clients of other nodes.
const clientSampleAge = 2 * time.Minute

func (s *Server) measureClient(x *broker.ConnectionStatus, channel int, current counts) measure {
	return s.rates.clients.observe(clientKey{x.ID, channel}, time.Now(), current)
}

// Run samples the broker's counters until ctx is done, so that the first request for an
// object already has its rates.
func (s *Server) Run(ctx context.Context) {
	for {
		start := time.Now()
		s.sample(start)
		select {
		case <-time.After(max(sampleEvery, time.Since(start)*maxSamplingShare)):
		case <-ctx.Done():
			return
		}
	}
}

func (s *Server) sample(now time.Time) {
	o := s.node.Overview()
	s.measureTotal(now, &o)
	s.history.add(now, &o)
	queues := s.node.QueueStatuses()
	for i := range queues {
		s.measureQueue(now, &queues[i])
	}
	for _, t := range s.node.Tenants() {
		for _, x := range s.node.Exchanges(t.Name) {
			s.measureExchange(now, &x)
		}
		for _, topic := range s.node.TopicStatuses(t.Name) {
			s.measureTopic(now, &topic)
		}
	}
	s.rates.queues.prune(now.Add(-sampleEvery))
	s.rates.topics.prune(now.Add(-sampleEvery))
	s.rates.exchanges.prune(now.Add(-sampleEvery))
	s.rates.clients.prune(now.Add(-clientSampleAge))
}

// measureTotal sums the counters of all protocols, including clients connected through
// followers.
func (s *Server) measureTotal(now time.Time, o *broker.Overview) measure {
	all := counts{ready: o.Ready, unacked: o.Held, redelivered: int64(o.Redelivered), dropped: int64(o.Unroutable)}
	for _, where := range []map[kernel.Protocol]*broker.Counters{o.Protocols, o.Remote} {
		for _, c := range where {
			all[published] += int64(c.In.Load())
			all[delivered] += int64(c.Out.Load())
			all[settled] += int64(c.Settled.Load())
			all[confirmed] += int64(c.Confirmed.Load())
			all[returned] += int64(c.Returned.Load())
		}
	}
	return s.rates.total.observe(struct{}{}, now, all)
}

func (s *Server) measureQueue(now time.Time, q *broker.QueueStatus) measure {
	return s.rates.queues.observe(q.Address, now, counts{
		published: int64(q.Published), delivered: int64(q.Delivered), redelivered: int64(q.Redelivered), settled: int64(q.Settled),
		saturated: int64(q.Saturated), ready: q.Info.Ready, unacked: q.Info.Held,
	})
}

func (s *Server) measureTopic(now time.Time, t *broker.TopicStatus) measure {
	if t.Published == 0 {
		return measure{} // unused topics take no memory
	}
	return s.rates.topics.observe(t.ID, now, counts{published: int64(t.Published)})
}

func (s *Server) measureExchange(now time.Time, x *kernel.Exchange) measure {
	t := s.node.ExchangeTraffic(x.Tenant, x.Name)
	if t.In == 0 {
		return measure{} // unused exchanges take no memory
	}
	return s.rates.exchanges.observe(resourceName{x.Name, x.Tenant}, now, counts{published: int64(t.In), routed: int64(t.Out)})
}

// utilisation returns the fraction of time in which a queue's consumers could take more
// messages. As in RabbitMQ, it is 0 without consumers.
func (m *measure) utilisation(consumers int) float64 {
	if consumers == 0 {
		return 0
	}
	return min(max(1-m.rates[saturated]/float64(time.Second), 0), 1)
}

// messageStats holds the message counters of a queue or of a set of queues.
type messageStats struct {
	Publish           int64 `json:"publish"`
	PublishDetails    rate  `json:"publish_details"`
	Deliver           int64 `json:"deliver"`
	DeliverDetails    rate  `json:"deliver_details"`
	DeliverGet        int64 `json:"deliver_get"`
	DeliverGetDetails rate  `json:"deliver_get_details"`
	Redeliver         int64 `json:"redeliver"`
	RedeliverDetails  rate  `json:"redeliver_details"`
	Ack               int64 `json:"ack"`
	AckDetails        rate  `json:"ack_details"`
}

func (m *measure) messageStats() (s messageStats) {
	s.Publish, s.PublishDetails = m.of(published)
	s.Deliver, s.DeliverDetails = m.of(delivered)
	s.DeliverGet, s.DeliverGetDetails = m.of(delivered)
	s.Redeliver, s.RedeliverDetails = m.of(redelivered)
	s.Ack, s.AckDetails = m.of(settled)
	return s
}

// depth holds the message counts of a queue or of a set of queues.
type depth struct {
	Messages                      int64 `json:"messages"`
	MessagesDetails               rate  `json:"messages_details"`
	MessagesReady                 int64 `json:"messages_ready"`
	MessagesReadyDetails          rate  `json:"messages_ready_details"`
	MessagesUnacknowledged        int64 `json:"messages_unacknowledged"`
	MessagesUnacknowledgedDetails rate  `json:"messages_unacknowledged_details"`
}

func (m *measure) depth() (d depth) {
	d.MessagesReady, d.MessagesReadyDetails = m.of(ready)
	d.MessagesUnacknowledged, d.MessagesUnacknowledgedDetails = m.of(unacked)
	d.Messages, d.MessagesDetails = m.counts[ready]+m.counts[unacked], rate{m.rates[ready] + m.rates[unacked]}
	return d
}
