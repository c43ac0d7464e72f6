package status

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
)

// The metrics of traffic. Their names are part of the operator's interface.
var (
	descReceived          = desc("messages_received_total", "Messages accepted from publishers.", "protocol")
	descReceivedB         = desc("messages_received_bytes_total", "Payload of messages accepted from publishers.", "protocol")
	descDelivered         = desc("messages_delivered_total", "Messages delivered to consumers.", "protocol")
	descDeliveredB        = desc("messages_delivered_bytes_total", "Payload bytes delivered to consumers.", "protocol")
	descSettled           = desc("messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.", "protocol")
	descCut               = desc("messages_headers_dropped_total", "Messages delivered without their headers because these exceeded the client's size limit.", "protocol")
	descOpened            = desc("connections_opened_total", "Connections opened.", "protocol")
	descClosed            = desc("connections_closed_total", "Connections closed.", "protocol")
	descRefused           = desc("connections_refused_total", "Connections refused.", "protocol")
	descPermissionDenials = desc("permission_denials_total", "Operations refused because the user lacks a permission.", "protocol")

	trafficDescs = []*prometheus.Desc{descReceived, descReceivedB, descDelivered, descDeliveredB, descSettled, descCut,
		descOpened, descClosed, descRefused, descPermissionDenials}
)

// TrafficCollector exports the traffic counters of a node as Prometheus metrics.
type TrafficCollector struct{ Traffic *kernel.Traffic }

// Describe implements prometheus.Collector.
func (t TrafficCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range trafficDescs {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (t TrafficCollector) Collect(ch chan<- prometheus.Metric) {
	for p, n := range t.Traffic.All() {
		for i, v := range []*atomic.Uint64{&n.In, &n.InBytes, &n.Out, &n.OutBytes, &n.Settled, &n.HeadersDropped, &n.Opened, &n.Closed, &n.Refused, &n.Denied} {
			ch <- prometheus.MustNewConstMetric(trafficDescs[i], prometheus.CounterValue, float64(v.Load()), string(p))
		}
	}
}
