// Package traffic counts the messages and connections of a node's clients by protocol.
package traffic

import (
	"maps"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/record"
)

// Counters holds the traffic totals of one protocol's clients on this node.
type Counters struct {
	In             atomic.Uint64 // records accepted from publishers
	InBytes        atomic.Uint64 // their payload
	Out            atomic.Uint64 // records delivered
	OutBytes       atomic.Uint64
	Settled        atomic.Uint64 // records acked, rejected or auto-acked
	Confirmed      atomic.Uint64 // publishes with PublishOptions.Confirm that succeeded
	Returned       atomic.Uint64 // unroutable mandatory publishes
	HeadersDropped atomic.Uint64 // deliveries whose headers exceeded the client's limit
	Opened         atomic.Uint64 // client connections
	Closed         atomic.Uint64
	Refused        atomic.Uint64 // failed authentications and refused connections
	Denied         atomic.Uint64 // operations refused for lack of a permission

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

// Protocols holds the counters of each protocol. It is safe for concurrent use.
type Protocols struct {
	discards *kernel.Discards

	mu   sync.Mutex
	list map[kernel.Protocol]*Counters
}

// NewProtocols returns empty counters that share discards.
func NewProtocols(discards *kernel.Discards) *Protocols { return &Protocols{discards: discards} }

// Of returns the counters of a protocol.
func (t *Protocols) Of(p kernel.Protocol) *Counters {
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

// All returns the counters of all protocols.
func (t *Protocols) All() map[kernel.Protocol]*Counters {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.list)
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("trivium_"+name, help, labels, nil)
}

// The metrics of traffic. Their names are part of the operator's interface.
var (
	descReceived   = desc("messages_received_total", "Messages accepted from publishers.", "protocol")
	descReceivedB  = desc("messages_received_bytes_total", "Payload of messages accepted from publishers.", "protocol")
	descDelivered  = desc("messages_delivered_total", "Messages delivered to consumers.", "protocol")
	descDeliveredB = desc("messages_delivered_bytes_total", "Payload bytes delivered to consumers.", "protocol")
	descSettled    = desc("messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.", "protocol")
	descCut        = desc("messages_headers_dropped_total", "Messages delivered without their headers because these exceeded the client's size limit.", "protocol")
	descOpened     = desc("connections_opened_total", "Connections opened.", "protocol")
	descClosed     = desc("connections_closed_total", "Connections closed.", "protocol")
	descRefused    = desc("connections_refused_total", "Connections refused.", "protocol")
	descDenied     = desc("permission_denials_total", "Operations refused because the user lacks a permission.", "protocol")

	trafficDescs = []*prometheus.Desc{descReceived, descReceivedB, descDelivered, descDeliveredB, descSettled, descCut,
		descOpened, descClosed, descRefused, descDenied}
)

// Describe implements prometheus.Collector.
func (t *Protocols) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range trafficDescs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (t *Protocols) Collect(ch chan<- prometheus.Metric) {
	for p, n := range t.All() {
		for i, v := range []*atomic.Uint64{&n.In, &n.InBytes, &n.Out, &n.OutBytes, &n.Settled, &n.HeadersDropped, &n.Opened, &n.Closed, &n.Refused, &n.Denied} {
			ch <- prometheus.MustNewConstMetric(trafficDescs[i], prometheus.CounterValue, float64(v.Load()), string(p))
		}
	}
}
