package admin

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
)

func startWithPeers(t *testing.T, f *fakeCluster) *testNode {
	return start(t, func(b *backend) { b.node = f })
}

// The alarm checks name the node and the resource. Low replicas are not a local alarm.
func TestLocalAndClusterAlarmChecks(t *testing.T) {
	here := &fakeCluster{}
	n := startWithPeers(t, here)
	check := func(path string, status int, want ...string) {
		t.Helper()
		got, body := get(t, n.url, "/api/health/checks/"+path)
		for _, part := range want {
			if !strings.Contains(body, part) {
				t.Errorf("%s: %s, want %s", path, body, part)
			}
		}
		if got != status {
			t.Errorf("%s: %d, want %d: %s", path, got, status, body)
		}
	}
	check("local-alarms", http.StatusOK, `"ok"`)
	here.alarms.LowDisk = alarm.State{On: true, Reason: "0 MiB are free"}
	check("local-alarms", http.StatusServiceUnavailable, localAlarms, `"trivium@1"`, `"0 MiB are free"`)
	here.alarms.LowDisk.On = false
	n.setReady(errors.New("no leader"))
	check("local-alarms", http.StatusServiceUnavailable, "no leader")
	n.setReady(nil)

	here.nodes = []kernel.ClusterNode{{Name: "1"}, {Name: "3", Low: true}}
	check("local-alarms", http.StatusOK)
	check("alarms", http.StatusServiceUnavailable, `"trivium@3"`, `"disk"`)
	if _, body := get(t, n.url, "/api/nodes/trivium@3"); !strings.Contains(body, `"disk_free_alarm":true`) {
		t.Errorf("wrong disk_free_alarm in %s", body)
	}
	if _, body := get(t, n.url, "/api/nodes/trivium@1"); !strings.Contains(body, `"disk_free_alarm":false`) {
		t.Errorf("wrong disk_free_alarm in %s", body)
	}
	here.nodes[1].Low = false
	check("alarms", http.StatusOK)
	here.alarms.Replicas = alarm.State{On: true}
	check("local-alarms", http.StatusOK)
	check("alarms", http.StatusServiceUnavailable, `"replicas"`)
}

// /api/nodes lists all members. The quorum-critical check fails if one more failure would
// lose the quorum.
func TestClusterNodesAndQuorumCheck(t *testing.T) {
	votes := []kernel.ClusterReplica{{Group: 0, Votes: true}, {Group: 1, Votes: true}}
	peers := []kernel.ClusterNode{
		{Name: "1", State: kernel.NodeLeader, Replicas: votes}, {Name: "2", State: kernel.NodeFollower, Replicas: votes, Version: "0.2"},
		{Name: "3", State: kernel.NodeFollower, Replicas: votes}, {Name: "4", State: kernel.NodeLearner, Replicas: []kernel.ClusterReplica{{Group: 1}}},
	}
	url := startWithPeers(t, &fakeCluster{nodes: peers}).url

	_, body := get(t, url, "/api/nodes?columns=name,running")
	var nodes []struct {
		Name    string
		Running bool
	}
	if err := json.Unmarshal([]byte(body), &nodes); err != nil || len(nodes) != 4 || nodes[1].Name != "trivium@2" || !nodes[1].Running {
		t.Errorf("nodes: %s, %v", body, err)
	}
	if status, body := get(t, url, "/api/nodes/trivium@2"); status != http.StatusOK {
		t.Errorf("node 2: %d %s", status, body)
	}
	const check = "/api/health/checks/node-is-quorum-critical"
	if status, body := get(t, url, check); status != http.StatusOK {
		t.Errorf("quorum check with 3 of 3 voters: got %d %s, want 200", status, body)
	}
	peers[2].State = kernel.NodeUnreachable
	if status, body := get(t, url, check); status != http.StatusServiceUnavailable {
		t.Errorf("quorum check with 2 of 3 voters: got %d %s, want 503", status, body)
	}
}

// Three of five nodes are voters of the data group. With one of them down the check fails,
// although the catalog group still has four of five voters.
func TestQuorumCheckIsPerRaftGroup(t *testing.T) {
	for down, want := range map[int]int{0: http.StatusServiceUnavailable, 4: http.StatusOK} {
		peers := make([]kernel.ClusterNode, 5)
		for i := range peers {
			peers[i] = kernel.ClusterNode{State: kernel.NodeFollower, Replicas: []kernel.ClusterReplica{{Group: 0, Votes: true}, {Group: 1, Votes: i < 3}}}
		}
		peers[down].State = kernel.NodeUnreachable
		url := startWithPeers(t, &fakeCluster{nodes: peers}).url
		if status, body := get(t, url, "/api/health/checks/node-is-quorum-critical"); status != want {
			t.Errorf("quorum check without node %d: got %d %s, want %d", down+1, status, body, want)
		}
	}
}
