package broker

import (
	"fmt"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/pattern"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/storage/record"
)

// collector computes the broker's metrics at scrape time, off the message path.
type collector struct{ b *Broker }

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("trivium_"+name, help, labels, nil)
}

// The metrics. Their names are part of the operator's interface.
var (
	descRetained = desc("retained_messages", "Retained messages.")

	descDelayed = desc("delayed_messages", "Messages waiting in delayed exchanges.")

	descLoginsFailed  = desc("logins_failed_total", "Logins with wrong credentials.")
	descLoginsDelayed = desc("logins_delayed_total", "Logins delayed because of earlier failures.")
	descLoginsRefused = desc("logins_refused_total", "Logins refused without a password check after too many failures.")
	descLoginsBans    = desc("logins_bans_total", "Addresses whose logins were refused for a while.")
	descLoginsWaiting = desc("logins_waiting", "Logins currently delayed by the throttle.")

	descPatternTimeouts = desc("pattern_timeouts_total", "Permission and policy matches that exceeded their time limit and counted as no match.")

	descPressed = desc("publishes_refused_total", "Publishes refused because the node was short of disk or memory.", "placement")

	descConnections = desc("connections", "Connections open now.")
	descQueues      = desc("queues", "Queues and share groups.")
	descExchanges   = desc("exchanges", "Exchanges.")
	descConsumers   = desc("consumers", "Consumers.")
	descReady       = desc("queue_messages_ready", "Messages ready to be delivered, in all groups.")
	descHeld        = desc("queue_messages_unacked", "Messages delivered and not settled, in all groups.")

	descRedelivered = desc("messages_redelivered_total", "Deliveries that were marked as redelivered.")
	descRecords     = desc("log_records_total", "Records appended, once per topic they reached.", "placement")
	descEntries     = desc("log_entries_total", "Log entries applied.", "placement")
	descBuried      = desc("dead_letters_total", "Dead letters accepted by a queue.")
	descKept        = desc("dead_letters_kept_total", "Dead-letter attempts that must be retried because a target was missing or refused them.")
	descCorrupt     = desc("log_corrupt_records", "Records in an offset range that a read or the integrity check found corrupt.", "topic_id", "partition", "first", "last")
	descPassed      = desc("log_corruption_skips_total", "Fetches that skipped corrupt records.")
	descCheckpoints = desc("log_checkpoints_total", "Checkpoints written.", "placement")
	descFlushFailed = desc("log_flush_failures_total", "Failed flushes of the write-ahead log to segment files.", "placement")
	descScrubs      = desc("log_scrub_passes_total", "Completed integrity checks of all segments.", "placement")
	descScrubbed    = desc("log_scrub_bytes_total", "Segment bytes read by integrity checks.", "placement")
	descScrubBad    = desc("log_scrub_corrupt_segments", "Corrupt segments found by the last integrity check.", "placement")
	descCompactions = desc("log_key_compactions_total", "Steps of key compaction (cleanup.policy=compact).", "placement")
	descMerges      = desc("log_merges_total", "Segment compactions.", "placement")
	descMerged      = desc("log_merged_bytes_total", "Bytes written by segment compactions.", "placement")
)

// Describe implements prometheus.Collector.
func (c collector) Describe(ch chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, ch) }

// Collect implements prometheus.Collector.
func (c collector) Collect(ch chan<- prometheus.Metric) {
	count := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v, labels...)
	}
	gauge := func(d *prometheus.Desc, v float64) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v)
	}
	o := c.b.Overview()
	gauge(descRetained, float64(c.b.retained.count()))
	var delayed int64
	for name := range c.b.tenants.load() {
		delayed += c.b.DelayedMessages(name)
	}
	gauge(descDelayed, float64(delayed))
	c.b.corruptRanges.collect(ch)
	gauge(descConnections, float64(o.Connections))
	gauge(descQueues, float64(o.Queues))
	gauge(descExchanges, float64(o.Exchanges))
	gauge(descConsumers, float64(o.Consumers))
	gauge(descReady, float64(o.Ready))
	gauge(descHeld, float64(o.Held))
	count(descRedelivered, float64(o.Redelivered))
	count(descBuried, float64(c.b.dead.stored.Load()))
	count(descKept, float64(c.b.dead.retries.Load()))
	count(descPatternTimeouts, float64(pattern.Timeouts()))
	logins := c.b.LoginStats()
	count(descLoginsFailed, float64(logins.Failed.Load()))
	count(descLoginsDelayed, float64(logins.Delayed.Load()))
	count(descLoginsRefused, float64(logins.Refused.Load()))
	count(descLoginsBans, float64(logins.Bans.Load()))
	gauge(descLoginsWaiting, float64(logins.Waiting.Load()))
	collectPlacement(ch, "durable", c.b.durable.Metrics())
	collectPlacement(ch, "volatile", c.b.volatile.Metrics())
}

func collectPlacement(ch chan<- prometheus.Metric, name string, m *placement.Metrics) {
	for _, v := range []struct {
		desc  *prometheus.Desc
		value uint64
	}{
		{descRecords, m.Records.Load()}, {descEntries, m.Entries.Load()},
		{descCheckpoints, m.Checkpoints.Load()},
		{descFlushFailed, m.FlushFailures.Load()}, {descMerges, m.Merges.Load()}, {descCompactions, m.KeyCompactions.Load()}, {descMerged, m.MergedBytes.Load()}, {descPressed, m.Refused.Load()},
		{descScrubs, m.ScrubPasses.Load()}, {descScrubbed, m.ScrubBytes.Load()},
	} {
		ch <- prometheus.MustNewConstMetric(v.desc, prometheus.CounterValue, float64(v.value), name)
	}
	ch <- prometheus.MustNewConstMetric(descScrubBad, prometheus.GaugeValue, float64(m.ScrubCorrupt.Load()), name)
	ch <- m.CommitTime
}

// register gives the metrics to r, until Close.
func (b *Broker) register(r prometheus.Registerer) error {
	if r == nil {
		return nil
	}
	c := registered{collector: collector{b}}
	ch := make(chan *prometheus.Desc)
	go func() {
		defer close(ch)
		c.collector.Describe(ch)
	}()
	for d := range ch {
		c.descs = append(c.descs, d)
	}
	if err := r.Register(c); err != nil {
		return fmt.Errorf("register metrics: %w", err)
	}
	b.onStop = func() { r.Unregister(c) }
	return nil
}

// registered keeps the descriptors from registration time, so that Unregister finds the
// collector after new metrics appear.
type registered struct {
	collector
	descs []*prometheus.Desc
}

// Describe implements prometheus.Collector.
func (r registered) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range r.descs {
		ch <- d
	}
}

// Counters holds the traffic totals of one protocol. Traffic is counted on the node with
// the client's socket: by Conn on the leader and by package forward on followers.
type Counters struct {
	In             atomic.Uint64 // records accepted from publishers
	InBytes        atomic.Uint64 // their payload
	Out            atomic.Uint64 // records delivered
	OutBytes       atomic.Uint64
	Settled        atomic.Uint64 // records acked, rejected or auto-acked
	Confirmed      atomic.Uint64 // publishes with PublishOptions.Confirm that succeeded; counted on the leader
	Returned       atomic.Uint64 // unroutable mandatory publishes; counted on the leader
	HeadersDropped atomic.Uint64 // deliveries whose headers exceeded the client's limit
	Opened         atomic.Uint64 // client connections, not counting reattachments
	Closed         atomic.Uint64
	Refused        atomic.Uint64 // failed authentications and refused connections

	// Discards counts discarded messages. All protocols of a node share it.
	Discards *kernel.Discards
}

// Received counts published records and their payload bytes.
func (c *Counters) Received(records, bytes int) {
	c.In.Add(uint64(records))
	c.InBytes.Add(uint64(bytes))
}

// BatchPayload returns a batch's record count and stored payload size, for Received.
func BatchPayload(batch []byte) (records, bytes int) {
	if len(batch) < record.HeaderSize {
		return 0, 0
	}
	return int(record.Count(batch)), len(batch) - record.HeaderSize
}

// Delivered counts a delivered batch. settled marks it as auto-acked.
func (c *Counters) Delivered(batch []kernel.Delivery, settled bool) {
	bytes := 0
	for i := range batch {
		bytes += len(batch[i].Record.Value)
	}
	c.Out.Add(uint64(len(batch)))
	c.OutBytes.Add(uint64(bytes))
	if settled {
		c.Settled.Add(uint64(len(batch)))
	}
}

// traffic holds per-protocol counters, which survive leader changes.
type traffic struct {
	discards *kernel.Discards

	mu   sync.Mutex
	list map[kernel.Protocol]*Counters
}

// of returns the counters of a protocol.
func (t *traffic) of(p kernel.Protocol) *Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	c, ok := t.list[p]
	if !ok {
		c = &Counters{Discards: t.discards}
		if t.list == nil {
			t.list = make(map[kernel.Protocol]*Counters)
		}
		t.list[p] = c
	}
	return c
}

// all returns the counters of all protocols.
func (t *traffic) all() map[kernel.Protocol]*Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.list)
}

// Counters returns the counters of a protocol's clients whose sockets are at this node.
func (n *Supervisor) Counters(p kernel.Protocol) *Counters { return n.traffic.of(p) }

// countersOf returns a connection's counters. Forwarded clients are counted on their own
// node, so the leader keeps them in a separate total.
func (n *Supervisor) countersOf(info *kernel.ConnectionInfo) *Counters {
	if info.Node != "" {
		return n.remote.of(info.Protocol)
	}
	return n.Counters(info.Protocol)
}

// The metrics of traffic. Their names are part of the operator's interface.
var (
	descReceived  = desc("messages_received_total", "Messages accepted from publishers.", "protocol")
	descReceivedB = desc("messages_received_bytes_total", "Payload of messages accepted from publishers.", "protocol")
	descDelivered = desc("messages_delivered_total", "Messages delivered to consumers.", "protocol")
	descDeliverdB = desc("messages_delivered_bytes_total", "Payload bytes delivered to consumers.", "protocol")
	descSettled   = desc("messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.", "protocol")
	descCut       = desc("messages_headers_dropped_total", "Messages delivered without their headers because these exceeded the client's size limit.", "protocol")
	descOpened    = desc("connections_opened_total", "Connections opened.", "protocol")
	descClosed    = desc("connections_closed_total", "Connections closed.", "protocol")
	descRefused   = desc("connections_refused_total", "Connections refused.", "protocol")

	trafficDescs = []*prometheus.Desc{descReceived, descReceivedB, descDelivered, descDeliverdB, descSettled, descCut,
		descOpened, descClosed, descRefused}
)

// Describe implements prometheus.Collector.
func (t *traffic) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range trafficDescs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (t *traffic) Collect(ch chan<- prometheus.Metric) {
	for p, n := range t.all() {
		for i, v := range []*atomic.Uint64{&n.In, &n.InBytes, &n.Out, &n.OutBytes, &n.Settled, &n.HeadersDropped, &n.Opened, &n.Closed, &n.Refused} {
			ch <- prometheus.MustNewConstMetric(trafficDescs[i], prometheus.CounterValue, float64(v.Load()), string(p))
		}
	}
}
