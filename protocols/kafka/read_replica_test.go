package kafka

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// zonedNode is node 3, in zone c, of a cluster with one node in each of three zones.
type zonedNode struct {
	*peer
	leader   atomic.Value // Raft ID
	readable atomic.Bool  // every follower is
}

func startZonedNode(t *testing.T) *zonedNode {
	n := &zonedNode{}
	n.leader.Store("3")
	n.readable.Store(true)
	addr, _ := start(t, newFake(), func(cfg *Config) {
		cfg.Rack = "c"
		cfg.Brokers = func() []Broker {
			return []Broker{
				{ID: 1, Node: "1", Rack: "a", Plain: "a:1"},
				{ID: 2, Node: "2", Rack: "b", Plain: "b:1"},
				{ID: 3, Node: "3", Rack: "c"},
			}
		}

		cfg.Leader = func(uint32) (string, uint64) { return n.leader.Load().(string), 0 }
		cfg.FollowerServes = func(uint32) bool { return n.readable.Load() }
		cfg.ReadableReplicas = func(uint32) []string {
			if n.readable.Load() {
				return []string{"1", "2", "3"}
			}
			return nil
		}
	})

	n.peer = dial(t, addr)
	n.createTopic("zoned", 1)
	n.produce("zoned", makeBatch("a"))
	return n
}

func (n *zonedNode) fetch(rack string, offset int64) kmsg.FetchResponseTopicPartition {
	req := fetchRequest(12, "zoned", [16]byte{}, offset, 0)
	req.Rack = rack
	return ask[*kmsg.FetchResponse](n.peer, req).Topics[0].Partitions[0]
}

func TestFetchIsRoutedByRack(t *testing.T) {
	notLeader := kerr.NotLeaderForPartition.Code
	n := startZonedNode(t)
	for _, step := range []struct {
		name, leader, rack string
		readable           bool
		offset             int64
		code               int16
		preferred          int32
	}{
		{"the leader serves its own zone", "3", "c", true, 0, 0, noReplica},
		{"the leader serves a zone without a replica", "3", "z", true, 0, 0, noReplica},
		{"the leader names the replica in the zone", "3", "b", true, 0, 0, 2},
		{"the leader serves a consumer that returns", "3", "b", true, 0, 0, noReplica},
		{"the leader serves while the replica lags", "3", "b", false, 0, 0, noReplica},
		{"the leader names a replica that has recovered", "3", "b", true, 0, 0, 2},
		{"a follower serves its zone", "1", "c", true, 0, 0, noReplica},
		{"a follower sends another zone back", "1", "b", true, 0, notLeader, 1},
		{"a follower leaves an offset out of range to the leader", "1", "c", true, 99, notLeader, 1},
		{"a follower that lags sends its zone back", "2", "c", false, 0, notLeader, 2},
		{"a follower that is cut off names another replica", "", "c", false, 0, notLeader, 1},
	} {
		n.leader.Store(step.leader)
		n.readable.Store(step.readable)
		<-time.After(rackViewTTL + time.Millisecond) // the connection's view expires

		got := n.fetch(step.rack, step.offset)

		if got.ErrorCode != step.code || got.PreferredReadReplica != step.preferred {
			t.Errorf("%s: got code %d and replica %d, want %d and %d",
				step.name, got.ErrorCode, got.PreferredReadReplica, step.code, step.preferred)
		}
		if served, want := len(got.RecordBatches) > 0, step.preferred == noReplica; served != want {
			t.Errorf("%s: the response has records: got %v, want %v", step.name, served, want)
		}
	}
}
