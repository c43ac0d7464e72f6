package broker

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// Counters holds the traffic totals of one protocol. Traffic is counted on the node with
// the client's socket: by Conn on the leader and by package forward on followers.
type Counters struct {
	In             atomic.Uint64 // records accepted from publishers
	InBytes        atomic.Uint64 // their payload
	Out            atomic.Uint64 // records delivered
	OutBytes       atomic.Uint64
	Settled        atomic.Uint64 // records acked, rejected or auto-acked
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
func (n *Node) Counters(p kernel.Protocol) *Counters { return n.traffic.of(p) }

// countersOf returns a connection's counters. Forwarded clients are counted on their own
// node, so the leader keeps them in a separate total.
func (n *Node) countersOf(info *kernel.ConnectionInfo) *Counters {
	if info.Node != "" {
		return n.away.of(info.Protocol)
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
