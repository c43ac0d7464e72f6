package admin

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// perObjectPath serves the metrics of single queues, exchanges and consumer groups. It
// needs a login, because the labels contain names.
const perObjectPath = "/metrics/per-object"

// objectMetric is a metric family with one series per object.
type objectMetric struct{ name, kind, help string }

func gauge(name, help string) *objectMetric { return &objectMetric{name, "gauge", help} }
func total(name, help string) *objectMetric { return &objectMetric{name, "counter", help} }

// A metric has its rabbitmq_prometheus name if the meaning is the same.
var (
	metricMessages    = gauge("rabbitmq_queue_messages", "Ready and unacknowledged messages.")
	metricReady       = gauge("rabbitmq_queue_messages_ready", "Messages ready to be delivered.")
	metricUnacked     = gauge("rabbitmq_queue_messages_unacked", "Messages delivered but not yet acknowledged.")
	metricConsumers   = gauge("rabbitmq_queue_consumers", "Consumers of all protocols.")
	metricUtilisation = gauge("rabbitmq_queue_consumer_utilisation", "Fraction of time in which consumers could take more messages.")
	metricHead        = gauge("rabbitmq_queue_head_message_timestamp", "Timestamp of the oldest message in Unix seconds, if there is one.")
	metricPublished   = total("rabbitmq_queue_messages_published_total", "Messages published into the queue.")
	metricRedelivered = total("rabbitmq_queue_messages_redelivered_total", "Deliveries that were marked as redelivered.")
	metricDelivered   = total("trivium_queue_messages_delivered_total", "Deliveries in all acknowledgement modes.")
	metricSettled     = total("trivium_queue_messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.")
	metricBytes       = gauge("trivium_queue_stored_bytes", "Stored size of the ready and unacknowledged messages.")
	metricAge         = gauge("trivium_queue_oldest_message_age_seconds", "Age of the oldest ready or unacknowledged message; 0 if the queue is empty.")

	metricExchangeIn  = total("rabbitmq_exchange_messages_published_total", "Messages published to the exchange.")
	metricExchangeOut = total("trivium_exchange_messages_routed_total", "Copies routed by the exchange to queues and subscribers.")

	metricMembers   = gauge("trivium_consumer_group_members", "Members of the Kafka consumer group.")
	metricLag       = gauge("trivium_consumer_group_lag", "Records after the Kafka consumer group's committed offset.")
	metricLagAge    = gauge("trivium_consumer_group_lag_seconds", "Age of the first record after the committed offset; 0 without lag.")
	metricCommitted = gauge("trivium_consumer_group_committed_offset", "Committed offset of the Kafka consumer group.")
)

// perObjectMetrics is GET /metrics/per-object. It covers the virtual hosts that the user
// may list.
func (s *Server) perObjectMetrics(w http.ResponseWriter, r *http.Request) {
	c := &call{s: s, w: w, r: r}
	page := &metricsPage{now: time.Now(), lines: map[*objectMetric][]byte{}}
	if err := page.fill(c); err != nil {
		c.writeError(err)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Header().Set("Vary", "Accept-Encoding")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		page.write(w)
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	zw, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	page.write(zw)
	_ = zw.Close() // fails only if the client has disconnected
}

// metricsPage builds one scrape in Prometheus's text format. With 10,000 queues, going
// through the client library's registry takes several times as long.
type metricsPage struct {
	now   time.Time
	order []*objectMetric
	lines map[*objectMetric][]byte // the format keeps the series of a family together
}

var labelEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "\n", `\n`)

// labelSet formats alternating label names and values. A value that is not UTF-8, which
// the format requires, is written with Go's escapes.
func labelSet(pairs ...string) string {
	var b strings.Builder
	for i := 0; i < len(pairs); i += 2 {
		value := pairs[i+1]
		if !utf8.ValidString(value) {
			value = strconv.Quote(value)
		}
		b.WriteString("," + pairs[i] + `="` + labelEscaper.Replace(value) + `"`)
	}
	return "{" + b.String()[1:] + "} "
}

func (p *metricsPage) add(m *objectMetric, value float64, labels string) {
	b, ok := p.lines[m]
	if !ok {
		p.order = append(p.order, m)
		b = fmt.Appendf(b, "# HELP %s %s\n# TYPE %[1]s %[3]s\n", m.name, m.help, m.kind)
	}
	b = append(append(b, m.name...), labels...)
	p.lines[m] = append(strconv.AppendFloat(b, value, 'f', -1, 64), '\n')
}

func (p *metricsPage) write(w io.Writer) {
	for _, m := range p.order {
		if _, err := w.Write(p.lines[m]); err != nil {
			return // the client has disconnected
		}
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
	labels := labelSet("queue", queueName(q), "vhost", q.Address.Tenant)
	m, b := s.measureQueue(p.now, q), s.backlog(p.now, q)
	p.add(metricMessages, float64(q.Info.Ready+q.Info.Held), labels)
	p.add(metricReady, float64(q.Info.Ready), labels)
	p.add(metricUnacked, float64(q.Info.Held), labels)
	p.add(metricConsumers, float64(q.Info.Consumers), labels)
	p.add(metricUtilisation, m.utilisation(q.Info.Consumers), labels)
	p.add(metricPublished, float64(q.Published), labels)
	p.add(metricDelivered, float64(q.Delivered), labels)
	p.add(metricRedelivered, float64(q.Redelivered), labels)
	p.add(metricSettled, float64(q.Settled), labels)
	p.add(metricBytes, float64(b.Bytes), labels)
	p.add(metricAge, float64(b.OldestAge)/1000, labels)
	if b.Head != nil {
		p.add(metricHead, float64(*b.Head), labels)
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
	labels := labelSet("exchange", name, "vhost", x.Tenant)
	p.add(metricExchangeIn, float64(t.In), labels)
	p.add(metricExchangeOut, float64(t.Out), labels)
}

func (p *metricsPage) addConsumerGroup(s *Server, vhost string, g *broker.ConsumerLag) {
	p.add(metricMembers, float64(s.kafkaGroupSize(vhost, g.Name)), labelSet("group", g.Name, "vhost", vhost))
	for _, part := range g.Partitions {
		labels := labelSet("group", g.Name, "partition", strconv.Itoa(int(part.Partition)), "topic", part.Topic, "vhost", vhost)
		age := 0.0
		if oldest := part.Backlog().Oldest; oldest > 0 {
			age = float64(max(p.now.UnixMilli()-oldest, 0)) / 1000
		}
		p.add(metricLag, float64(part.Lag), labels)
		p.add(metricLagAge, age, labels)
		p.add(metricCommitted, float64(part.Committed), labels)
	}
}
