package status

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
)

func trafficDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("trivium_"+name, help, []string{"protocol"}, nil)
}

// The metrics of traffic. Their names are part of the operator's interface.
var (
	descReceived   = trafficDesc("messages_received_total", "Messages accepted from publishers.")
	descReceivedB  = trafficDesc("messages_received_bytes_total", "Payload of messages accepted from publishers.")
	descDelivered  = trafficDesc("messages_delivered_total", "Messages delivered to consumers.")
	descDeliveredB = trafficDesc("messages_delivered_bytes_total", "Payload bytes delivered to consumers.")
	descSettled    = trafficDesc("messages_settled_total", "Messages acknowledged, rejected or auto-acknowledged.")
	descCut        = trafficDesc("messages_headers_dropped_total",
		"Messages delivered without their headers because these exceeded the client's size limit.")
	descOpened            = trafficDesc("connections_opened_total", "Connections opened.")
	descClosed            = trafficDesc("connections_closed_total", "Connections closed.")
	descRefused           = trafficDesc("connections_refused_total", "Connections refused.")
	descPermissionDenials = trafficDesc("permission_denials_total", "Operations refused because the user lacks a permission.")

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
		for i, v := range []*atomic.Uint64{
			&n.In, &n.InBytes, &n.Out, &n.OutBytes, &n.Settled, &n.HeadersDropped, &n.Opened, &n.Closed, &n.Refused, &n.Denied,
		} {
			ch <- prometheus.MustNewConstMetric(trafficDescs[i], prometheus.CounterValue, float64(v.Load()), string(p))
		}
	}
}
