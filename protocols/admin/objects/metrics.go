package objects

import (
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// objectMetric is a metric family with one series per object.
type objectMetric struct{ name, kind, help string }

func gauge(name, help string) *objectMetric { return &objectMetric{name, "gauge", help} }
func total(name, help string) *objectMetric { return &objectMetric{name, "counter", help} }

// A metric has its rabbitmq_prometheus name if the meaning is the same.
var (
	metricMessages = gauge("rabbitmq_queue_messages", "Ready and unacknowledged messages.")
	metricReady    = gauge("rabbitmq_queue_messages_ready", "Messages ready to be delivered.")
	metricDelayed  = gauge("trivium_queue_messages_delayed",
		"Messages that wait for a delayed retry; absent if there are none.")
	metricPaused      = gauge("trivium_queue_paused", "1 if delivery is paused; absent otherwise.")
	metricDeadLetters = gauge("trivium_queue_dead_letter_target",
		"1 if the dead letters of a queue can be routed to this one; absent otherwise.")
	metricUnacked     = gauge("rabbitmq_queue_messages_unacked", "Messages delivered but not yet acknowledged.")
	metricConsumers   = gauge("rabbitmq_queue_consumers", "Consumers of all protocols.")
	metricUtilisation = gauge("rabbitmq_queue_consumer_utilisation",
		"Fraction of time in which consumers could take more messages.")
	metricHead = gauge("rabbitmq_queue_head_message_timestamp",
		"Timestamp of the oldest message in Unix seconds, if there is one.")
	metricPublished   = total("rabbitmq_queue_messages_published_total", "Messages published into the queue.")
	metricRedelivered = total("rabbitmq_queue_messages_redelivered_total", "Deliveries that were marked as redelivered.")
	metricDelivered   = total("trivium_queue_messages_delivered_total", "Deliveries in all acknowledgement modes.")
	metricSettled     = total("trivium_queue_messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.")
	metricBytes       = gauge("trivium_queue_stored_bytes", "Stored size of the ready and unacknowledged messages.")
	metricAge         = gauge("trivium_queue_oldest_message_age_seconds",
		"Age of the oldest ready or unacknowledged message; 0 if the queue is empty.")

	metricExchangeIn  = total("rabbitmq_exchange_messages_published_total", "Messages published to the exchange.")
	metricExchangeOut = total("trivium_exchange_messages_routed_total",
		"Copies routed by the exchange to queues and subscribers.")

	metricSessions          = gauge("trivium_vhost_mqtt_sessions", "MQTT sessions, connected or not.")
	metricSessionsConnected = gauge("trivium_vhost_mqtt_sessions_connected", "MQTT sessions with a connection.")
	metricSubscriptions     = gauge("trivium_vhost_mqtt_subscriptions", "Subscriptions of MQTT sessions.")
	metricSessionMessages   = gauge("trivium_vhost_mqtt_session_messages",
		"Unacknowledged messages that are stored for MQTT sessions, once per subscription.")

	metricMembers = gauge("trivium_consumer_group_members", "Members of the Kafka consumer group.")
	metricLag     = gauge("trivium_consumer_group_lag", "Records after the Kafka consumer group's committed offset.")
	metricLagAge  = gauge("trivium_consumer_group_lag_seconds",
		"Age of the first record after the committed offset; 0 without lag.")
	metricCommitted = gauge("trivium_consumer_group_committed_offset", "Committed offset of the Kafka consumer group.")
)

// perObjectMetrics serves the metrics of each queue, topic, group and other object in the virtual hosts that the user
// may list.
func perObjectMetrics(c *request.HTTPCaller, _ *api.NoParameters) error {
	page := &metricsPage{lines: map[*objectMetric][]byte{}}
	if err := page.fill(c.Caller); err != nil {
		return err
	}
	if err := c.ChargeResponse(page.memory()); err != nil {
		return err
	}

	w, r := c.Writer, c.HTTP
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Header().Set("Vary", "Accept-Encoding")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		page.write(w)
		return nil
	}

	w.Header().Set("Content-Encoding", "gzip")
	zw, _ := gzip.NewWriterLevel(w, gzip.BestSpeed) // the level is valid
	page.write(zw)
	_ = zw.Close() // fails only if the client has disconnected
	return nil
}

// metricsPage builds one scrape in Prometheus's text format. With 10,000 queues, going
// through the client library's registry takes several times as long.
type metricsPage struct {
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

// memory returns the bytes that the page holds.
func (p *metricsPage) memory() (n int64) {
	for _, lines := range p.lines {
		n += int64(cap(lines))
	}
	return n
}

func (p *metricsPage) write(w io.Writer) {
	for _, m := range p.order {
		if _, err := w.Write(p.lines[m]); err != nil {
			return // the client has disconnected
		}
	}
}

// fill adds the objects that this node owns, so that each series comes from one node. There are two exceptions. For an
// exchange, each node counts the publishes of its own clients. For the sessions of a virtual host, each node counts the
// sessions that it leads.
func (p *metricsPage) fill(c *request.Caller) error {
	vhosts := c.VisibleVHosts()
	for _, x := range c.Status.LocalExchangeTraffic() {
		if slices.Contains(vhosts, string(x.Tenant)) {
			p.addExchange(x)
		}
	}

	sessions := c.Status.LocalSessionTotals()
	for _, vhost := range vhosts {
		if t, ok := sessions[vhost]; ok {
			p.addSessions(t)
		}
		if t, ok := c.Broker.View.Tenant(vhost); !ok || !c.Status.Leads(t.Home()) {
			continue
		}

		p.addLinks(c, vhost)
		groups, err := availableKafkaGroups(c, vhost)
		if err != nil {
			return err
		}

		for i := range groups {
			p.addConsumerGroup(c, &groups[i])
		}
	}

	p.addShovels(c, vhosts)
	p.addTopics(c, vhosts)
	queues := c.Status.Queues(vhosts...)
	targets := c.Status.DeadLetterTargets(queues)
	queues = slices.DeleteFunc(queues, func(q status.ShareGroup) bool { return !c.Status.Leads(q.Topic.Location) })
	for _, q := range MeasureQueues(c, queues, &statuspb.Detail{Backlog: true}) {
		if q.Stats != nil {
			p.addQueue(&q, targets[status.QueueName{Tenant: q.Address.Tenant, Name: q.Name}])
		}
	}
	return nil
}

func (p *metricsPage) addQueue(q *status.ShareGroup, deadLetterTarget bool) {
	labels, b := labelSet("queue", q.Name, "vhost", q.Address.Tenant), newBacklog(q)
	p.add(metricMessages, float64(unsettled(q)), labels)
	if n := q.Count(statuspb.Delayed); n > 0 {
		p.add(metricDelayed, float64(n), labels)
	}
	if q.Spec.Paused {
		p.add(metricPaused, 1, labels)
	}
	if deadLetterTarget {
		p.add(metricDeadLetters, 1, labels)
	}

	p.add(metricReady, float64(q.Count(statuspb.Ready)), labels)
	p.add(metricUnacked, float64(q.Count(statuspb.Unacked)), labels)
	p.add(metricConsumers, float64(q.Stats.ConsumerCount), labels)
	p.add(metricUtilisation, utilisation(q.Stats), labels)
	p.add(metricPublished, float64(q.Count(statuspb.Published)), labels)
	p.add(metricDelivered, float64(q.Count(statuspb.Delivered)), labels)
	p.add(metricRedelivered, float64(q.Count(statuspb.Redelivered)), labels)
	p.add(metricSettled, float64(q.Count(statuspb.Settled)), labels)
	p.add(metricBytes, float64(b.Bytes), labels)
	p.add(metricAge, float64(b.OldestAge)/1000, labels)
	if b.Head != nil {
		p.add(metricHead, float64(*b.Head), labels)
	}
}

func (p *metricsPage) addSessions(t *sessionpb.TenantTotals) {
	labels := labelSet("vhost", string(t.Tenant))
	p.add(metricSessions, float64(t.Sessions), labels)
	p.add(metricSessionsConnected, float64(t.Connected), labels)
	p.add(metricSubscriptions, float64(t.Subscriptions), labels)
	p.add(metricSessionMessages, float64(t.Ready+t.Unacked), labels)
}

func (p *metricsPage) addExchange(x *statuspb.Exchange) {
	labels := labelSet("exchange", cmp.Or(string(x.Name), defaultExchangeName), "vhost", string(x.Tenant))
	p.add(metricExchangeIn, float64(x.Measure.Count(statuspb.Published)), labels)
	p.add(metricExchangeOut, float64(x.Measure.Count(statuspb.Routed)), labels)
}

func (p *metricsPage) addConsumerGroup(c *request.Caller, g *kafkaGroup) {
	if len(g.topics) == 0 {
		return
	}

	p.add(metricMembers, float64(g.Members), labelSet("group", g.Name, "vhost", g.VHost))
	for o := range g.positions() {
		labels := labelSet("group", g.Name, "partition", strconv.Itoa(int(o.partition)), "topic", o.topic.Name, "vhost", g.VHost)
		if o.offset >= 0 {
			p.add(metricCommitted, float64(o.offset), labels)
		}
		progress, ok := o.progress()
		if !ok {
			continue
		}

		p.add(metricLag, float64(progress.Lag), labels)
		if progress.Lag == 0 {
			p.add(metricLagAge, 0, labels)
		} else if b, err := c.Status.Backlog(c.Ctx, o.topic.Topic, o.partition, progress.End-progress.Lag); err == nil {
			now := kernel.Millis()
			p.add(metricLagAge, float64(max(now-cmp.Or(b.Oldest, now), 0))/1000, labels)
		}
	}
}
