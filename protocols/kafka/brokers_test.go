package kafka

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

func TestNodeWithoutAMajoritySendsItsClientsToOtherBrokers(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, func(cfg *Config) {
		cfg.Brokers = func() []Broker {
			return []Broker{{ID: 1, Node: "1", Plain: "a:1", Down: true}, {ID: 3, Node: "3"}}
		}
	})
	p := dial(t, addr)
	p.createTopic("orders", 1)
	listedBrokers := func() int {
		req := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}}
		return len(ask[*kmsg.MetadataResponse](p, req).Brokers)
	}

	if got := listedBrokers(); got != 1 {
		t.Errorf("the brokers with a majority: got %d, want only the reachable one", got)
	}

	n.loseLease(kernel.NewError(kernel.CodeUnavailable, "no majority"), nil)
	for request := range 2 {
		if got := listedBrokers(); got != 2 {
			t.Errorf("the brokers in request %d without a majority: got %d, want both", request, got)
		}
	}
	p.wantClosed()
}

func TestClientHasTimeToProcessMetadataBeforeItsConnectionCloses(t *testing.T) {
	n := newFake()
	addr, _ := start(t, n, func(*Config) {})
	p := dial(t, addr)
	p.createTopic("orders", 1)
	req := &kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{{Topic: new("orders")}}}
	n.loseLease(kernel.NewError(kernel.CodeUnavailable, "no majority"), nil)
	ask[*kmsg.MetadataResponse](p, req)

	asked := time.Now()
	ask[*kmsg.MetadataResponse](p, req)
	p.wantClosed()

	if got := time.Since(asked); got < metadataLinger {
		t.Errorf("the time from the last Metadata request to the close: got %v, want at least %v", got, metadataLinger)
	}
}

// Metadata lists all nodes, and the connected node with the address that the client
// used.
func TestClusterBrokerList(t *testing.T) {
	addr, _ := start(t, newFake(), func(cfg *Config) {
		cfg.Brokers = func() []Broker {
			return []Broker{
				{ID: 5, Node: "5-b", Plain: "10.0.0.5:9092"},
				{ID: 3, Node: "3", Plain: "10.0.0.3:9092"},
				{ID: 4, Node: "4-a"},
			}
		}
	})

	var got []string
	for _, b := range ask[*kmsg.MetadataResponse](dial(t, addr), &kmsg.MetadataRequest{Version: 12}).Brokers {
		got = append(got, fmt.Sprintf("%d@%s:%d", b.NodeID, b.Host, b.Port))
	}
	if want := []string{"3@" + addr, "5@10.0.0.5:9092"}; !slices.Equal(got, want) {
		t.Errorf("brokers = %v, want %v", got, want)
	}
}

// Each topic has the leader, term and replicas of its data group.
func TestTopicsFollowTheirDataGroups(t *testing.T) {
	addr, _ := start(t, newFake(), func(cfg *Config) {
		cfg.Brokers = func() []Broker {
			return []Broker{{ID: 3, Node: "3", Plain: "c:1"}, {ID: 4, Node: "4", Plain: "d:1"}, {ID: 5, Node: "5", Plain: "e:1"}}
		}
		cfg.Leader = func(group uint32) (string, uint64) { return fmt.Sprint(3 + group), uint64(10 + group) }
		cfg.Replicas = func(group uint32) []string { return []string{fmt.Sprint(3 + group), "3"} }
	})

	p := dial(t, addr)
	p.createTopic("a", 1)
	p.createTopic("b", 1)
	meta := ask[*kmsg.MetadataResponse](p, &kmsg.MetadataRequest{Version: 12})
	for i, want := range []string{"4 11 [4 3] [4 3]", "5 12 [5 3] [5 3]"} {
		m := meta.Topics[i].Partitions[0]
		if got := fmt.Sprint(m.Leader, m.LeaderEpoch, m.Replicas, m.ISR); got != want {
			t.Errorf("topic %s: leader, epoch, replicas and ISR = %s, want %s", *meta.Topics[i].Topic, got, want)
		}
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
		topic.Topic = fmt.Sprint("t", factor+1)
		topic.NumPartitions = 1
		topic.ReplicationFactor = factor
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
			return []Broker{
				{ID: 5, Node: "5", Plain: "e:1", Down: true},
				{ID: 3, Node: "3", Plain: "c:1"},
				{ID: 4, Node: "4", Plain: "d:1", Lagging: true},
			}
		}
	})

	p := dial(t, addr)
	created := ask[*kmsg.CreateTopicsResponse](p, &kmsg.CreateTopicsRequest{
		Version: 7,
		Topics:  []kmsg.CreateTopicsRequestTopic{{Topic: "t", NumPartitions: 1, ReplicationFactor: 3}},
	}).Topics[0]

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

	all := ask[*kmsg.DescribeClusterResponse](p, &kmsg.DescribeClusterRequest{
		Version:              2,
		EndpointType:         1,
		IncludeFencedBrokers: true,
	}).Brokers

	if len(all) != 3 || all[1].IsFenced || !all[2].IsFenced {
		t.Errorf("DescribeCluster: got %+v, want 3 brokers with the last one fenced", all)
	}
}

// A partition lists the requested number of replicas: the preferred leader first, always the current
// leader, and in the ISR only nodes that have the data.
func TestReplicasAreListedAsRequested(t *testing.T) {
	cfg := Config{
		Leader:   func(uint32) (string, uint64) { return "1", 1 },
		Replicas: func(uint32) []string { return []string{"3", "2", "1"} },
	}
	cfg.defaults()
	for factor, want := range map[int]string{
		0: "[3 2 1] [3 2 1]",
		1: "[1] [1]",
		2: "[3 1] [3 1]",
		4: "[3 2 1 4] [3 2 1]",
		5: "[3 2 1 4] [3 2 1]",
	} {
		view := &clusterView{cfg: &cfg, groups: map[placementKey]*groupView{}}
		for id := range int32(4) {
			view.nodes = append(view.nodes, Broker{ID: id + 1, Node: fmt.Sprint(id + 1)})
		}
		g := view.placement(placementKey{factor: factor})
		if got := fmt.Sprint(g.replicas, g.isr); got != want {
			t.Errorf("factor %d: replicas and ISR = %s, want %s", factor, got, want)
		}
	}
}
