package broker

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/kernel/retain"
	"github.com/trivium-mq/trivium/kernel/route"
)

// maxSystemBacklog limits a tenant's $SYS messages that wait to be published.
const maxSystemBacklog = 200_000

// systemTopics is the state behind a tenant's $SYS topics. Messages are queued and published
// in order by one goroutine, so that no session waits for a slow subscriber or a commit.
type systemTopics struct {
	connected, maxConnected atomic.Int64 // MQTT clients
	subscriptions           atomic.Int64

	mu     sync.Mutex
	queue  []systemMessage          // the goroutine runs, or is scheduled, while it is not empty
	absent map[string]*absentClient // by client ID; see loadPresence

	publisher *Publisher        // of the goroutine; nil until the first message
	published map[string]string // last statistics by topic; used by publishStatistics
}

// systemMessage is a message of the broker, with the KV writes that commit with it.
type systemMessage struct {
	topic  string
	record kernel.Record
	puts   []placement.KV
}

// checkNotSystem refuses a client's publish to a $SYS topic.
func checkNotSystem(exchange, key string) error {
	if exchange == kernel.ExchangeTopic && kernel.IsSystem(key) {
		return kernel.Errorf(kernel.CodeAccessRefused, KindTopic, key, "only the broker may publish to $SYS topics")
	}
	return nil
}

// hasReaders reports whether a subscription or a binding matches a $SYS topic.
func (t *tenant) hasReaders(topic string) bool {
	var m route.Match
	t.table.Load().RouteName(&m, topic, &route.Message{System: true})
	return m.Dynamic || len(m.Topics)+len(m.Live) > 0
}

// enqueueSystem queues a message. The caller holds system.mu.
func (t *tenant) enqueueSystem(m systemMessage) {
	s := &t.system
	if len(s.queue) >= maxSystemBacklog {
		t.b.node.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Tenant: t.name, Topic: m.topic,
			Err: kernel.Errorf(kernel.CodeLimit, "", "", "more than %d $SYS messages are waiting to be published", maxSystemBacklog)})
		return
	}
	if s.queue = append(s.queue, m); len(s.queue) == 1 {
		t.b.after(0, t.drainSystem)
	}
}

// drainSystem publishes the queued messages. During an alarm or the failover grace period it
// tries again later.
func (t *tenant) drainSystem() {
	s := &t.system
	for t.b.ctx.Err() == nil && !t.isDropped() {
		s.mu.Lock()
		m := s.queue[0]
		s.mu.Unlock()
		err := t.publishSystem(&m)
		if kernel.Unserved(err) || kernel.CodeOf(err) == kernel.CodePressure {
			break
		}
		systemOutcome{t}.Completed(0, kernel.Result{Err: err})
		s.mu.Lock()
		s.queue[0] = systemMessage{}
		s.queue = s.queue[1:]
		done := len(s.queue) == 0
		if done {
			s.queue = nil
		}
		s.mu.Unlock()
		if done {
			return
		}
	}
	if _, exists := t.b.tenant(t.name); exists && t.b.ctx.Err() == nil {
		t.b.after(graceRetry, t.drainSystem)
	}
}

// publishSystem publishes one message without permission checks. Its readers were checked when
// they subscribed or bound.
func (t *tenant) publishSystem(m *systemMessage) error {
	b := t.b
	if b.alarms.InGracePeriod() {
		return errGracePeriod
	}
	if t.system.publisher == nil {
		c := &Conn{b: b, tenant: t, operator: true, counters: new(Counters), stop: make(chan struct{})}
		context.AfterFunc(b.ctx, func() { close(c.stop) })
		t.system.publisher = c.Publisher(systemOutcome{t})
	}
	p, table := t.system.publisher, t.table.Load()
	p.dynamic.begin(&m.record)
	p.dynamic.msg.System = true
	table.RouteName(&p.dynamic.match, m.topic, &p.dynamic.msg)
	to := p.dynamic.resolve(b, table, kernel.ExchangeDefault, m.topic)
	send := func() (int, error) { return p.send(to, &m.record, 0) }
	if m.puts == nil {
		_, err := send()
		return err
	}
	_, err := p.withKV(&kvWrites{puts: m.puts}, send)
	return err
}

// systemOutcome counts the $SYS messages that could not be stored.
type systemOutcome struct{ t *tenant }

// Completed implements kernel.Completion.
func (o systemOutcome) Completed(_ uint64, res kernel.Result) {
	if res.Err != nil && o.t.b.ctx.Err() == nil {
		o.t.b.node.Discards.Add(kernel.DiscardPublishFailed, 1, kernel.DiscardSource{Tenant: o.t.name, Topic: "$SYS", Err: res.Err})
	}
}

// Flush implements kernel.Completion.
func (o systemOutcome) Flush() {}

// statisticsRoot begins the topics of the statistics, which have Mosquitto's names.
const statisticsRoot = "$SYS/broker/"

// statistics returns the tenant's current figures whose topics match a filter, by name.
func (t *tenant) statistics(filter string) (list []kernel.Retained) {
	if !strings.HasPrefix(filter, "$SYS/") {
		return nil
	}
	f, now := retain.NewFilter(filter), t.b.now()
	add := func(value string, names ...string) {
		for _, name := range names {
			if name = statisticsRoot + name; f.Matches(name) {
				list = append(list, kernel.Retained{Name: name, Record: kernel.Record{
					Key: []byte(name), Value: []byte(value), Timestamp: now.UnixMilli(),
					Headers: []kernel.Header{{Key: kernel.HeaderQoS, Value: []byte("0")}},
				}})
			}
		}
	}
	number := func(n int64, names ...string) { add(strconv.FormatInt(n, 10), names...) }

	connected := t.system.connected.Load()
	t.mu.Lock()
	total := max(int64(len(t.sessions)), connected)
	t.mu.Unlock()
	traffic := t.b.ExchangeTraffic(t.name, kernel.ExchangeTopic)
	add("trivium version "+t.b.node.cfg.Version, "version")
	add(strconv.Itoa(int(now.Sub(t.b.started).Seconds()))+" seconds", "uptime")
	number(connected, "clients/connected", "clients/active")
	number(total-connected, "clients/disconnected", "clients/inactive")
	number(total, "clients/total")
	number(t.system.maxConnected.Load(), "clients/maximum")
	number(t.system.subscriptions.Load(), "subscriptions/count")
	number(int64(t.b.retained.of(t.name).Len()), "retained messages/count")
	number(int64(traffic.In), "messages/received", "publish/messages/received")
	number(int64(traffic.Out), "messages/sent", "publish/messages/sent")
	slices.SortFunc(list, func(a, b kernel.Retained) int { return kernel.CompareTopics(a.Name, b.Name) })
	return list
}

// publishStatistics publishes the figures that have changed and have readers, and schedules
// its next run.
func (b *Broker) publishStatistics() {
	for _, t := range b.tenants.load() {
		s := &t.system
		for _, r := range t.statistics(statisticsRoot + "#") {
			value := string(r.Record.Value)
			if !t.hasReaders(r.Name) {
				delete(s.published, r.Name)
				continue
			}
			if s.published[r.Name] == value {
				continue
			}
			if s.published == nil {
				s.published = make(map[string]string)
			}
			s.published[r.Name] = value
			s.mu.Lock()
			t.enqueueSystem(systemMessage{topic: r.Name, record: r.Record})
			s.mu.Unlock()
		}
	}
	if b.ctx.Err() == nil {
		b.after(b.limits.SystemInterval, b.publishStatistics)
	}
}
