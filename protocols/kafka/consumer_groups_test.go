package kafka

import (
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
)

// twoNodes configures the server as one node of two.
func twoNodes(cfg *Config) {
	cfg.Node = "3-a"
	cfg.Brokers = func() []Broker {
		return []Broker{{ID: 3, Node: "3-a", Plain: "10.0.0.3:9092"}, {ID: 5, Node: "5-b", Plain: "10.0.0.5:9092"}}
	}
}

// ledBy is twoNodes with a leader of all groups.
func ledBy(node string) func(*Config) {
	return func(cfg *Config) {
		twoNodes(cfg)
		cfg.Leader = func(uint32) (string, uint64) { return node, 1 }
	}
}

func joinRequest(name string) *kmsg.JoinGroupRequest {
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version = 3
	req.Group = name
	req.ProtocolType = "consumer"
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 10_000, 10_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	return req
}

// FindCoordinator names the leader of the tenant's home group, and other nodes return
// NOT_COORDINATOR if they cannot reach it.
func TestHomeLeaderCoordinates(t *testing.T) {
	const name = "g"
	for node, id := range map[string]int32{"3-a": 3, "5-b": 5} {
		n := newFake()
		if id != 3 {
			n.setEpoch(0)
		}
		addr, _ := start(t, n, ledBy(node))
		p := dial(t, addr)
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.Version, find.CoordinatorKeys = 4, []string{name}

		if got := ask[*kmsg.FindCoordinatorResponse](p, find).Coordinators[0]; got.ErrorCode != 0 ||
			got.NodeID != id || got.Port == 0 {
			t.Errorf("%s: %+v", name, got)
		}

		code := int16(0)
		if id != 3 {
			code = kerr.NotCoordinator.Code
		}
		if got := ask[*kmsg.JoinGroupResponse](p, joinRequest(name)); got.ErrorCode != code {
			t.Errorf("join %s: error %d, want %d", name, got.ErrorCode, code)
		}

		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Group, beat.MemberID = name, "nobody"
		if code == 0 {
			code = kerr.UnknownMemberID.Code
		}
		if got := ask[*kmsg.HeartbeatResponse](p, beat).ErrorCode; got != code {
			t.Errorf("heartbeat %s: error %d, want %d", name, got, code)
		}

		leave := kmsg.NewPtrLeaveGroupRequest()
		leave.Group, leave.MemberID = name, "nobody"
		if got := ask[*kmsg.LeaveGroupResponse](p, leave).ErrorCode; got != code {
			t.Errorf("leave %s: error %d, want %d", name, got, code)
		}
	}
}

func TestFindCoordinatorWaitsForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leader atomic.Value
		cfg := Config{NodeID: 3, Log: zerolog.Nop(), Leader: func(uint32) (string, uint64) { return leader.Load().(string), 1 }}
		twoNodes(&cfg)
		s, err := newServer(newFake().node(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		near, far := net.Pipe()
		go s.serve(far)
		p := &peer{t: t, nc: near}
		check := func(what string, wantCode int16, wantNode int32, wantWait time.Duration) {
			t.Helper()
			start := time.Now()
			req := &kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{"g", "h"}}
			got := ask[*kmsg.FindCoordinatorResponse](p, req).Coordinators[1]
			wait := time.Since(start)
			if got.ErrorCode != wantCode || got.NodeID != wantNode || wait < wantWait || wait > wantWait+coordinatorPoll {
				t.Errorf("%s: got error %d and node %d after %v, want %d and %d after %v",
					what, got.ErrorCode, got.NodeID, wait, wantCode, wantNode, wantWait)
			}
		}

		elect := func() {
			leader.Store("")
			time.AfterFunc(2*time.Second, func() { leader.Store("5-b") })
		}

		elect()
		check("election", 0, 5, 2*time.Second)
		leader.Store("9-unreachable")
		check("coordinator without an address", kerr.CoordinatorNotAvailable.Code, -1, leaderWaitTimeout)
		check("second request in an outage", kerr.CoordinatorNotAvailable.Code, -1, 0)

		leader.Store("3-a")
		check("end of the outage", 0, 3, 0)
		time.Sleep(coordinatorOutage)
		elect()
		check("next election", 0, 5, 2*time.Second)

		_ = near.Close()
		if err := s.Shutdown(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

// The end of an epoch fails pending joins and unloads the groups, because another node may
// change them.
func TestEndedEpochUnloadsGroups(t *testing.T) {
	for _, next := range []uint64{0, 2} {
		n := newFake()
		addr, s := start(t, n, twoNodes)

		if joined := ask[*kmsg.JoinGroupResponse](dial(t, addr), joinRequest("g")); joined.ErrorCode != 0 {
			t.Fatalf("join: error %d", joined.ErrorCode)
		}

		waiting := dial(t, addr)
		correlation := waiting.send(joinRequest("g")) // until the first has joined again
		wait.For(t, "the second join is pending", func() bool { return s.groupSize("/", "g") == 2 })

		n.setEpoch(next)
		resp := kmsg.NewPtrJoinGroupResponse()
		resp.Version = 3
		waiting.receive(correlation, resp)
		if resp.ErrorCode != kerr.NotCoordinator.Code {
			t.Errorf("pending join: got error %d, want NOT_COORDINATOR", resp.ErrorCode)
		}
		if _, ok := s.groups.Describe(groupKeyOf("g")); ok {
			t.Errorf("the group is still loaded after a change to epoch %d", next)
		}
	}
}

// The leader of a data group leads its partitions. If it has no address, this node does.
func TestPartitionLeaders(t *testing.T) {
	for what, c := range map[string]struct {
		change func(*Config)
		count  map[int32]int
		code   int16
	}{
		"leader":    {ledBy("5-b"), map[int32]int{5: 4}, 0},
		"hidden":    {ledBy("9-c"), map[int32]int{3: 4}, 0},
		"no leader": {ledBy(""), map[int32]int{-1: 4}, kerr.LeaderNotAvailable.Code},
	} {
		addr, _ := start(t, newFake(), c.change)
		p := dial(t, addr)

		p.createTopic("t", 4)
		name := "t"
		meta := kmsg.NewPtrMetadataRequest()
		meta.Version, meta.Topics = 9, []kmsg.MetadataRequestTopic{{Topic: &name}}
		count := map[int32]int{}
		for _, part := range ask[*kmsg.MetadataResponse](p, meta).Topics[0].Partitions {
			count[part.Leader]++
			if part.ErrorCode != c.code || len(part.Replicas) != 2 {
				t.Errorf("%s: %+v", what, part)
			}
		}

		if fmt.Sprint(count) != fmt.Sprint(c.count) {
			t.Errorf("%s: %v, want %v", what, count, c.count)
		}
	}
}

// stableGroup creates a stable group with one member.
func stableGroup(t *testing.T, p *peer, name string) *kmsg.JoinGroupResponse {
	t.Helper()
	joined := ask[*kmsg.JoinGroupResponse](p, joinRequest(name))
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version = 3
	sync.Group = name
	sync.MemberID = joined.MemberID
	sync.Generation = joined.Generation
	sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: joined.MemberID, MemberAssignment: []byte("work")}}

	if got := ask[*kmsg.SyncGroupResponse](p, sync); joined.ErrorCode != 0 ||
		got.ErrorCode != 0 || string(got.MemberAssignment) != "work" {
		t.Fatalf("join %d, sync %+v", joined.ErrorCode, got)
	}
	return joined
}

func heartbeat(p *peer, name string, as *kmsg.JoinGroupResponse) int16 {
	beat := kmsg.NewPtrHeartbeatRequest()
	beat.Group = name
	beat.MemberID = as.MemberID
	beat.Generation = as.Generation
	return ask[*kmsg.HeartbeatResponse](p, beat).ErrorCode
}

func commitOffset(p *peer, name, topic string) int16 {
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Version = 7
	commit.Group = name
	commit.Generation = -1
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic:      topic,
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1}},
	}}
	return ask[*kmsg.OffsetCommitResponse](p, commit).Topics[0].Partitions[0].ErrorCode
}

// A new coordinator loads a group on the first request of any type.
func TestNextCoordinatorLoadsGroups(t *testing.T) {
	for what, right := range map[string]func(p *peer, as *kmsg.JoinGroupResponse) bool{
		"heartbeat": func(p *peer, as *kmsg.JoinGroupResponse) bool { return heartbeat(p, "g", as) == 0 },
		"join": func(p *peer, as *kmsg.JoinGroupResponse) bool {
			again := joinRequest("g")
			again.MemberID = as.MemberID
			got := ask[*kmsg.JoinGroupResponse](p, again) // the leader's: the next generation
			return got.ErrorCode == 0 && got.Generation > as.Generation+1 && got.MemberID == as.MemberID
		},
		"commit": func(p *peer, _ *kmsg.JoinGroupResponse) bool {
			return commitOffset(p, "g", "t") == kerr.UnknownMemberID.Code
		},
		"list": func(p *peer, _ *kmsg.JoinGroupResponse) bool {
			list := kmsg.NewPtrListGroupsRequest()
			list.Version = 4
			got := ask[*kmsg.ListGroupsResponse](p, list)
			return len(got.Groups) == 1 && got.Groups[0].GroupState == "Stable" && got.Groups[0].ProtocolType == "consumer"
		},
		"describe": func(p *peer, as *kmsg.JoinGroupResponse) bool {
			describe := kmsg.NewPtrDescribeGroupsRequest()
			describe.Groups = []string{"g"}
			g := ask[*kmsg.DescribeGroupsResponse](p, describe).Groups[0]
			return g.State == "Stable" && len(g.Members) == 1 &&
				g.Members[0].MemberID == as.MemberID && string(g.Members[0].MemberAssignment) == "work"
		},
		"delete": func(p *peer, _ *kmsg.JoinGroupResponse) bool {
			remove := kmsg.NewPtrDeleteGroupsRequest()
			remove.Groups = []string{"g"}
			return ask[*kmsg.DeleteGroupsResponse](p, remove).Groups[0].ErrorCode == kerr.NonEmptyGroup.Code
		},
	} {
		n := newFake()
		addr, first := start(t, n, nil)
		p := dial(t, addr)

		p.createTopic("t", 1)
		as := stableGroup(t, p, "g")
		if err := first.Shutdown(testContext(t)); err != nil {
			t.Fatal(err)
		}
		next, _ := start(t, n, nil)

		if !right(dial(t, next), as) {
			t.Errorf("%s: the new coordinator did not restore the group", what)
		}
	}
}

// Requests fail while group metadata cannot be loaded. With a full disk the group
// continues in memory.
func TestGroupStoreFailures(t *testing.T) {
	n := newFake()
	n.storeErr = kernel.NewError(kernel.CodeInternal, "broken")
	addr, _ := start(t, n, nil)
	p := dial(t, addr)

	p.createTopic("t", 1)
	if got := ask[*kmsg.JoinGroupResponse](p, joinRequest("g")).ErrorCode; got != kerr.CoordinatorNotAvailable.Code {
		t.Errorf("join: error %d", got)
	}
	if got := commitOffset(p, "g", "t"); got != kerr.CoordinatorNotAvailable.Code {
		t.Errorf("commit: error %d", got)
	}

	n.mu.Lock()
	n.storeErr = kernel.NewError(kernel.CodePressure, "disk full")
	n.mu.Unlock()
	if as := stableGroup(t, p, "g"); heartbeat(p, "g", as) != 0 || len(n.stored) != 0 {
		t.Errorf("got %d stored groups or a failed heartbeat, want a working group in memory only", len(n.stored))
	}
}
