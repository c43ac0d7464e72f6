package server

import (
	"net"
	"testing"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// Without an address for the coordinator, Kafka consumer groups cannot start at other nodes.
func TestWildcardListenerIsAdvertised(t *testing.T) {
	l, err := listener.Listen("0.0.0.0:0", listener.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	for _, tt := range []struct {
		cluster config.Cluster
		kafka   string
		want    string
	}{
		{config.Cluster{Listen: "10.0.0.2:7420"}, "", "10.0.0.2:" + port},
		{config.Cluster{Listen: "0.0.0.0:7420", Advertise: "node2:7420"}, "", "node2:" + port},
		{config.Cluster{Listen: "10.0.0.2:7420"}, "kafka2:9092", "kafka2:9092"},
		{config.Cluster{Listen: "off"}, "", ""},
	} {
		p := &process{
			config: &config.Config{Cluster: tt.cluster, Kafka: config.Kafka{Advertise: tt.kafka}},
			bound:  []boundListener{{Socket: config.Socket{Name: "kafka"}, l: l}},
		}
		if got := p.advertisedListeners()["kafka"]; got != tt.want {
			t.Errorf("cluster.listen %q, cluster.advertise %q, kafka.advertise %q: got %q, want %q",
				tt.cluster.Listen, tt.cluster.Advertise, tt.kafka, got, tt.want)
		}
	}
}
