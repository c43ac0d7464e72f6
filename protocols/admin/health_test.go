package admin

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/alarm"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

func startWithPeers(t *testing.T, f *fakeCluster) *testNode {
	return start(t, func(b *request.Backend) { b.Node = f })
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
	check("local-alarms", http.StatusServiceUnavailable, "There are alarms in effect on the node", `"trivium@1"`, `"0 MiB are free"`)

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

func TestNodesListsAllMembers(t *testing.T) {
	votes := []kernel.ClusterReplica{{Group: 0, Votes: true}, {Group: 1, Votes: true}}
	peers := []kernel.ClusterNode{
		{
			Name:     "1",
			State:    kernel.NodeLeader,
			Replicas: votes,
		}, {Name: "2", State: kernel.NodeFollower, Replicas: votes, Version: "0.2"},
		{
			Name:     "3",
			State:    kernel.NodeFollower,
			Replicas: votes,
		}, {Name: "4", State: kernel.NodeLearner, Replicas: []kernel.ClusterReplica{{Group: 1}}},
	}
	url := startWithPeers(t, &fakeCluster{nodes: peers}).url

	_, body := get(t, url, "/api/nodes?columns=name,running")
	var nodes []struct {
		Name    string
		Running bool
	}

	if err := json.Unmarshal([]byte(body), &nodes); err != nil ||
		len(nodes) != 4 || nodes[1].Name != "trivium@2" || !nodes[1].Running {
		t.Errorf("nodes: %s, %v", body, err)
	}
	if status, body := get(t, url, "/api/nodes/trivium@2"); status != http.StatusOK {
		t.Errorf("node 2: %d %s", status, body)
	}
}

// The quorum-critical check fails if one more failure would cost any group its quorum, and names the group.
func TestQuorumCheckIsPerRaftGroup(t *testing.T) {
	five := []string{"1", "2", "3", "4", "5"}
	for name, tt := range map[string]struct {
		group  kernel.ClusterGroup
		status int
		body   string
	}{
		"all caught up": {kernel.ClusterGroup{Group: 1, Ready: true, Voters: five[:3]}, http.StatusOK, `"ok"`},
		"one of three lags": {kernel.ClusterGroup{
			Group:   1,
			Ready:   true,
			Voters:  five[:3],
			Lagging: five[:1],
		}, http.StatusServiceUnavailable, "data group 1 has 2 of 3 voters caught up"},
		"two voters": {kernel.ClusterGroup{Group: 1, Ready: true, Voters: five[:2]},
			http.StatusServiceUnavailable, `"data_groups":[1]`},
		"group being created": {kernel.ClusterGroup{Group: 1, Voters: five[:1]}, http.StatusOK, `"ok"`},
	} {
		f := &fakeCluster{
			nodes:  make([]kernel.ClusterNode, 5),
			groups: []kernel.ClusterGroup{{Voters: five, Lagging: five[:1]}, tt.group},
		}
		url := start(t, func(b *request.Backend) { b.Cluster = f }).url
		if status, body := get(t, url, "/api/health/checks/node-is-quorum-critical"); status != tt.status ||
			!strings.Contains(body, tt.body) {
			t.Errorf("%s: got %d %s, want %d with %s", name, status, body, tt.status, tt.body)
		}
	}
}
