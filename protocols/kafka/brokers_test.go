package kafka

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// Metadata lists all nodes, and the connected node with the address that the client
// used.
func TestClusterBrokerList(t *testing.T) {
	_, s := start(t, newFake(), func(cfg *Config) {
		cfg.Brokers = func() []Broker {
			return []Broker{{ID: 5, Node: "5-b", Plain: "10.0.0.5:9092"}, {ID: 3, Node: "3", Plain: "10.0.0.3:9092"}, {ID: 4, Node: "4-a"}}
		}
	})
	for _, test := range []struct {
		via, want string
	}{
		{"", "3@192.0.2.1:777 5@10.0.0.5:9092"}, {"5-b", "3@10.0.0.3:9092 5@10.0.0.5:9092"}, {"4-a", "3@10.0.0.3:9092 4@192.0.2.1:777 5@10.0.0.5:9092"},
	} {
		client, server := net.Pipe()
		open := atomic.Int64{}
		tunnel := listener.Tunnel{Open: &open}
		nc, err := tunnel.Admit(server, listener.Peer{Remote: "192.0.2.9:1", Local: "192.0.2.1:777", Node: test.via})
		if err != nil {
			t.Fatal(err)
		}
		c := &conn{srv: s, net: nc}
		got := ""
		for i, b := range c.brokers() {
			if i > 0 {
				got += " "
			}
			got += fmt.Sprintf("%d@%s:%d", b.id, b.host, b.port)
		}
		if got != test.want {
			t.Errorf("via %q: %s, want %s", test.via, got, test.want)
		}
		_ = nc.Close()
		_ = client.Close()
	}
}

// The replication factor may be at most the number of nodes.
func TestClusterReplicationFactor(t *testing.T) {
	addr, _ := start(t, newFake(), func(cfg *Config) {
		cfg.Brokers = func() []Broker {
			return []Broker{{ID: 3, Node: "3", Plain: "10.0.0.3:9092"}, {ID: 5, Node: "5-b", Plain: "10.0.0.5:9092"}}
		}
	})
	p := dial(t, addr)
	for factor, ok := range map[int16]bool{-1: true, 1: true, 2: true, 3: false, 0: false} {
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Version = 5
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = fmt.Sprint("t", factor+1), 1, factor
		req.Topics = append(req.Topics, topic)
		got := ask[*kmsg.CreateTopicsResponse](p, req).Topics[0]
		if (got.ErrorCode == 0) != ok {
			t.Errorf("replication factor %d: error %d", factor, got.ErrorCode)
		}
	}
}

// A node that is down or lagging stays a replica and counts for the replication factor.
func TestDeadNodeLeavesOnlyTheISR(t *testing.T) {
	addr, _ := start(t, newFake(), func(cfg *Config) {
		cfg.Brokers = func() []Broker {
			return []Broker{{ID: 5, Node: "5", Plain: "e:1", Down: true}, {ID: 3, Node: "3", Plain: "c:1"}, {ID: 4, Node: "4", Plain: "d:1", Lagging: true}}
		}
	})
	p := dial(t, addr)
	created := ask[*kmsg.CreateTopicsResponse](p, &kmsg.CreateTopicsRequest{Version: 7, Topics: []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: 3}}}).Topics[0]
	if created.ErrorCode != 0 || created.ReplicationFactor != 3 {
		t.Fatalf("create with factor 3: got error %d and factor %d, want 0 and 3", created.ErrorCode, created.ReplicationFactor)
	}
	const want = "[3 4 5] [3] [5]"
	meta := ask[*kmsg.MetadataResponse](p, &kmsg.MetadataRequest{Version: 12})
	m := meta.Topics[0].Partitions[0]
	if got := fmt.Sprint(m.Replicas, m.ISR, m.OfflineReplicas); got != want || len(meta.Brokers) != 2 {
		t.Errorf("Metadata: got replicas, ISR and offline %s with %d brokers, want %s with 2", got, len(meta.Brokers), want)
	}
	d := ask[*kmsg.DescribeTopicPartitionsResponse](p, kmsg.NewPtrDescribeTopicPartitionsRequest()).Topics[0].Partitions[0]
	if got := fmt.Sprint(d.Replicas, d.ISR, d.OfflineReplicas); got != want {
		t.Errorf("DescribeTopicPartitions: got replicas, ISR and offline %s, want %s", got, want)
	}
	all := ask[*kmsg.DescribeClusterResponse](p, &kmsg.DescribeClusterRequest{Version: 2, EndpointType: 1, IncludeFencedBrokers: true}).Brokers
	if len(all) != 3 || all[1].IsFenced || !all[2].IsFenced {
		t.Errorf("DescribeCluster: got %+v, want 3 brokers with the last one fenced", all)
	}
}
