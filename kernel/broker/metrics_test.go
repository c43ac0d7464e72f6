package broker_test

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// TestNodeReportsTraffic checks that a node exports traffic metrics for its clients.
func TestNodeReportsTraffic(t *testing.T) {
	n, reg := measured(t)
	n.Counters("p").Received(2, 30)
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]float64{
		"trivium_messages_received_total":       2,
		"trivium_messages_received_bytes_total": 30,
		"trivium_messages_delivered_total":      0,
	}

	for _, f := range families {
		if v, ok := want[f.GetName()]; ok && len(f.GetMetric()) == 1 && f.GetMetric()[0].GetCounter().GetValue() == v {
			delete(want, f.GetName())
		}
	}

	if len(want) > 0 {
		t.Errorf("missing: %v", want)
	}
}

// TestNodeReportsStoreMetrics checks that a node exports its log and disk metrics exactly once,
// and those of the stores once for its replica and once for its memory.
func TestNodeReportsStoreMetrics(t *testing.T) {
	b, reg := measured(t)
	c := brokertest.Connect(t, b)

	for range 2 { // the second declaration waits until the leader has stored the queue
		brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	}
	families, err := reg.Gather() // fails on duplicates
	if err != nil {
		t.Fatal(err)
	}
	series := map[string]int{
		"trivium_alarm":                    3,
		"trivium_alarms_total":             3,
		"trivium_disk_free_bytes":          1,
		"trivium_wal_syncs_total":          1,
		"trivium_wal_sync_seconds_total":   1,
		"trivium_wal_appended_bytes_total": 1,
		"trivium_wal_files":                1,
		"trivium_log_cache_bytes":          1,
		"trivium_log_records_total":        2,
		"trivium_commit_seconds":           2,
	}

	gauges := map[string]float64{
		"trivium_data_groups_led":     1,
		"trivium_data_group_replicas": 1,
		"trivium_queues":              1,
		"trivium_connections":         1,
	}

	for _, f := range families {
		if series[f.GetName()] == len(f.GetMetric()) {
			delete(series, f.GetName())
		}
		if gauges[f.GetName()] == f.GetMetric()[0].GetGauge().GetValue() {
			delete(gauges, f.GetName())
		}
	}

	if len(series)+len(gauges) > 0 {
		t.Errorf("missing: the numbers of series %v and the values %v", series, gauges)
	}
}

// TestMetricsAreUnregisteredOnClose checks that a closed broker unregisters all its
// metrics, including lazily created ones, so that the next broker can register them.
func TestMetricsAreUnregisteredOnClose(t *testing.T) {
	reg := prometheus.NewRegistry()
	for range 2 {
		b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Registerer = reg })
		c := brokertest.Connect(t, b) // creates the metrics of its protocol
		brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
		brokertest.NewPublisher(t, c).ToExchange("", "q", "1")
		brokertest.Close(t, b)
		if families, err := reg.Gather(); err != nil || len(families) > 0 {
			t.Errorf("%d metrics, %v", len(families), err)
		}
	}
}

// measured is a broker with its metrics registry.
func measured(t *testing.T) (*broker.Broker, *prometheus.Registry) {
	reg := prometheus.NewRegistry()
	return brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Registerer = reg }), reg
}
