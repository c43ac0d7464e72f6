package admin

import (
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// perObjectPath serves the metrics of single queues, exchanges and consumer groups. It
// needs a login, because the labels contain names.
const perObjectPath = "/metrics/per-object"

// objectMetric is a metric family with one series per object.
type objectMetric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
}

func gauge(name, help string, labels []string) objectMetric {
	return objectMetric{prometheus.NewDesc(name, help, labels, nil), prometheus.GaugeValue}
}

func total(name, help string, labels []string) objectMetric {
	return objectMetric{prometheus.NewDesc(name, help, labels, nil), prometheus.CounterValue}
}

// A metric has its rabbitmq_prometheus name if the meaning is the same.
var (
	queueLabels     = []string{"vhost", "queue"}
	exchangeLabels  = []string{"vhost", "exchange"}
	groupLabels     = []string{"vhost", "group"}
	partitionLabels = []string{"vhost", "group", "topic", "partition"}

	metricMessages    = gauge("rabbitmq_queue_messages", "Ready and unacknowledged messages.", queueLabels)
	metricReady       = gauge("rabbitmq_queue_messages_ready", "Messages ready to be delivered.", queueLabels)
	metricUnacked     = gauge("rabbitmq_queue_messages_unacked", "Messages delivered but not yet acknowledged.", queueLabels)
	metricConsumers   = gauge("rabbitmq_queue_consumers", "Consumers of all protocols.", queueLabels)
	metricUtilisation = gauge("rabbitmq_queue_consumer_utilisation", "Fraction of time in which consumers could take more messages.", queueLabels)
	metricHead        = gauge("rabbitmq_queue_head_message_timestamp", "Timestamp of the oldest message in Unix seconds, if there is one.", queueLabels)
	metricPublished   = total("rabbitmq_queue_messages_published_total", "Messages published into the queue.", queueLabels)
	metricRedelivered = total("rabbitmq_queue_messages_redelivered_total", "Deliveries that were marked as redelivered.", queueLabels)
	metricDelivered   = total("trivium_queue_messages_delivered_total", "Deliveries in all acknowledgement modes.", queueLabels)
	metricSettled     = total("trivium_queue_messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.", queueLabels)
	metricBytes       = gauge("trivium_queue_stored_bytes", "Stored size of the ready and unacknowledged messages.", queueLabels)
	metricAge         = gauge("trivium_queue_oldest_message_age_seconds", "Age of the oldest ready or unacknowledged message; 0 if the queue is empty.", queueLabels)

	metricExchangeIn  = total("rabbitmq_exchange_messages_published_total", "Messages published to the exchange.", exchangeLabels)
	metricExchangeOut = total("trivium_exchange_messages_routed_total", "Copies routed by the exchange to queues and subscribers.", exchangeLabels)

	metricMembers   = gauge("trivium_consumer_group_members", "Members of the Kafka consumer group.", groupLabels)
	metricLag       = gauge("trivium_consumer_group_lag", "Records after the Kafka consumer group's committed offset.", partitionLabels)
	metricLagAge    = gauge("trivium_consumer_group_lag_seconds", "Age of the first record after the committed offset; 0 without lag.", partitionLabels)
	metricCommitted = gauge("trivium_consumer_group_committed_offset", "Committed offset of the Kafka consumer group.", partitionLabels)
)

// perObjectMetrics is GET /metrics/per-object. It covers the virtual hosts that the user
// may list.
func (s *Server) perObjectMetrics(w http.ResponseWriter, r *http.Request) {
	c := &call{s: s, w: w, r: r}
	page := &metricsPage{now: time.Now()}
	if err := page.fill(c); err != nil {
		c.writeError(err)
		return
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(page)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}).ServeHTTP(w, r)
}

// metricsPage is an unchecked prometheus.Collector that holds the series of one scrape.
type metricsPage struct {
	now    time.Time
	series []prometheus.Metric
}

// Describe implements prometheus.Collector.
func (p *metricsPage) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (p *metricsPage) Collect(out chan<- prometheus.Metric) {
	for _, m := range p.series {
		out <- m
	}
}

// add skips an object whose name is not valid UTF-8, which Prometheus cannot represent.
func (p *metricsPage) add(m objectMetric, value float64, labels ...string) {
	if s, err := prometheus.NewConstMetric(m.desc, m.kind, value, labels...); err == nil {
		p.series = append(p.series, s)
	}
}

func (p *metricsPage) fill(c *call) error {
	if err := c.login(); err != nil {
		return err
	}
	if err := c.requireRole(roleManagement); err != nil {
		return err
	}
	visible := map[string]bool{}
	for _, vhost := range c.visibleVHosts() {
		visible[vhost] = true
		for _, x := range c.s.node.Exchanges(vhost) {
			p.addExchange(c.s, &x)
		}
		groups, err := c.consumerLags(vhost)
		if err != nil {
			return err
		}
		for i := range groups {
			p.addConsumerGroup(c.s, vhost, &groups[i])
		}
	}
	for _, q := range c.s.node.QueueStatuses() {
		if visible[q.Address.Tenant] {
			p.addQueue(c.s, &q)
		}
	}
	return nil
}

func (p *metricsPage) addQueue(s *Server, q *broker.QueueStatus) {
	labels := []string{q.Address.Tenant, queueName(q)}
	m, b := s.measureQueue(p.now, q), s.backlog(p.now, q)
	p.add(metricMessages, float64(q.Info.Ready+q.Info.Held), labels...)
	p.add(metricReady, float64(q.Info.Ready), labels...)
	p.add(metricUnacked, float64(q.Info.Held), labels...)
	p.add(metricConsumers, float64(q.Info.Consumers), labels...)
	p.add(metricUtilisation, m.utilisation(q.Info.Consumers), labels...)
	p.add(metricPublished, float64(q.Published), labels...)
	p.add(metricDelivered, float64(q.Delivered), labels...)
	p.add(metricRedelivered, float64(q.Redelivered), labels...)
	p.add(metricSettled, float64(q.Settled), labels...)
	p.add(metricBytes, float64(b.Bytes), labels...)
	p.add(metricAge, float64(b.OldestAge)/1000, labels...)
	if b.Head != nil {
		p.add(metricHead, float64(*b.Head), labels...)
	}
}

func (p *metricsPage) addExchange(s *Server, x *kernel.Exchange) {
	t, name := s.node.ExchangeTraffic(x.Tenant, x.Name), x.Name
	if t.In == 0 {
		return
	}
	if name == kernel.ExchangeDefault {
		name = defaultExchangeName
	}
	p.add(metricExchangeIn, float64(t.In), x.Tenant, name)
	p.add(metricExchangeOut, float64(t.Out), x.Tenant, name)
}

func (p *metricsPage) addConsumerGroup(s *Server, vhost string, g *broker.ConsumerLag) {
	p.add(metricMembers, float64(s.kafkaGroupSize(vhost, g.Name)), vhost, g.Name)
	for _, part := range g.Partitions {
		labels := []string{vhost, g.Name, part.Topic, strconv.Itoa(int(part.Partition))}
		age := 0.0
		if oldest := part.Backlog().Oldest; oldest > 0 {
			age = float64(max(p.now.UnixMilli()-oldest, 0)) / 1000
		}
		p.add(metricLag, float64(part.Lag), labels...)
		p.add(metricLagAge, age, labels...)
		p.add(metricCommitted, float64(part.Committed), labels...)
	}
}
