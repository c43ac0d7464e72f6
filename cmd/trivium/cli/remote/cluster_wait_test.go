package remote

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// timeline is a transport that answers with the cluster status of the time since start.
type timeline struct {
	start  time.Time
	status func(elapsed time.Duration) (leader string, r api.Rebalance)
	// copyTime is how long a replica fetches data. It always lacks some more.
	copyTime time.Duration
}

func (l timeline) RoundTrip(*http.Request) (*http.Response, error) {
	elapsed := time.Since(l.start)
	leader, rebalance := l.status(elapsed)
	replica := api.ClusterReplica{Group: 1, MissingBytes: 1 + int64(max(l.copyTime-elapsed, 0)/time.Second)}

	response := httptest.NewRecorder()
	err := json.NewEncoder(response).Encode(clusterInfo{
		Nodes:     []api.ClusterNode{{Replicas: []api.ClusterReplica{replica}}},
		Groups:    []api.ClusterGroup{{Group: 1, Leader: leader}},
		Rebalance: rebalance,
	})
	return response.Result(), err
}

func TestRebalanceWaitsWhileBalancingMakesProgress(t *testing.T) {
	const end = 2*moveTimeout + time.Minute
	step := &api.Step{Kind: kernel.RebalanceSplit}
	nearTimeout := func(elapsed time.Duration) bool { return (elapsed+time.Second)%moveTimeout < 2*time.Second }
	copying := func(time.Duration) (string, api.Rebalance) {
		return "1", api.Rebalance{Active: true, Waiting: "data group 1 is copying a replica"}
	}

	for name, tt := range map[string]struct {
		status    func(elapsed time.Duration) (leader string, r api.Rebalance)
		copyTime  time.Duration
		wantError string
	}{
		"every sample finds another split": {status: func(elapsed time.Duration) (string, api.Rebalance) {
			return "", api.Rebalance{Active: true, Step: step, Steps: int(elapsed / (4 * time.Second))}
		}},
		"elections during a long step": {status: func(elapsed time.Duration) (string, api.Rebalance) {
			if nearTimeout(elapsed) {
				return "", api.Rebalance{Active: true, Step: step, Steps: 1}
			}
			return "1", api.Rebalance{Active: true, Step: step, Steps: 1}
		}},
		"short waits between steps": {status: func(elapsed time.Duration) (string, api.Rebalance) {
			if nearTimeout(elapsed) {
				return "1", api.Rebalance{Active: true, Waiting: "node 2 is joining"}
			}
			return "1", api.Rebalance{Active: true, Step: step}
		}},
		"a long copy that is not a step": {status: copying, copyTime: end},
		"a copy stops":                   {status: copying, copyTime: time.Second, wantError: "is copying a replica"},
		"a group stays without a leader": {
			wantError: "has no leader",
			status: func(time.Duration) (string, api.Rebalance) {
				return "", api.Rebalance{Active: true, Step: step, Steps: 1}
			},
		},
		"a node stays down": {
			wantError: "node 2 is down",
			status: func(time.Duration) (string, api.Rebalance) {
				return "1", api.Rebalance{Active: true, Waiting: "node 2 is down"}
			},
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			node := timeline{time.Now(), func(elapsed time.Duration) (string, api.Rebalance) {
				if elapsed >= end {
					return "1", api.Rebalance{}
				}
				return tt.status(elapsed)
			}, tt.copyTime}
			c := &command.Client{Client: apiclient.Client{Ctx: t.Context(), Base: "http://node", HTTP: &http.Client{Transport: node}}}

			err := awaitRest(c, new(clusterInfo))

			switch elapsed := time.Since(node.start); {
			case tt.wantError == "" && (err != nil || elapsed < end):
				t.Errorf("%s: got error %v after %v, want success after %v", name, err, elapsed, end)
			case tt.wantError != "" && (err == nil || !strings.Contains(err.Error(), tt.wantError)):
				t.Errorf("%s: got error %v, want one with %q", name, err, tt.wantError)
			}
		})
	}
}

// TestStatusWaitCondition checks which states end cluster status --wait. The command waits for a
// learner only if the cluster needs it as a voter.
func TestStatusWaitCondition(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*clusterInfo)
		want   bool
	}{
		"settled": {func(*clusterInfo) {}, true},
		"spare learner": {func(info *clusterInfo) {
			info.Nodes = append(info.Nodes, api.ClusterNode{State: kernel.NodeLearner})
		}, true},
		"node catching up":     {func(info *clusterInfo) { info.Nodes[2].State = kernel.NodeCatchingUp }, false},
		"node unreachable":     {func(info *clusterInfo) { info.Nodes[2].State = kernel.NodeUnreachable }, false},
		"two catalog voters":   {func(info *clusterInfo) { info.Groups[0].Voters = []string{"1", "2"} }, false},
		"group without leader": {func(info *clusterInfo) { info.Groups[1].Leader = "" }, false},
		"lagging voter":        {func(info *clusterInfo) { info.Groups[1].Lagging = []string{"1"} }, false},
		"group not ready":      {func(info *clusterInfo) { info.Groups[1].Ready = false }, false},
		"replica moving":       {func(info *clusterInfo) { info.Groups[1].Replicas = []string{"1", "2", "4"} }, false},
		"no room for a replica": {func(info *clusterInfo) {
			info.Groups[1].Voters = []string{"1", "2"}
			info.Groups[1].Replicas = []string{"1", "2"}
		}, false},
		"fewer nodes than the factor": {func(info *clusterInfo) { info.ReplicationFactor = 5 }, true},
	} {
		all := []string{"1", "2", "3"}
		info := clusterInfo{
			ReplicationFactor: 3,
			Nodes:             []api.ClusterNode{{State: kernel.NodeLeader}, {State: kernel.NodeLeader}, {State: kernel.NodeFollower}},
			Groups: []api.ClusterGroup{
				{Group: 0, Leader: "1", Voters: all}, {
					Group:    1,
					Leader:   "2",
					Voters:   all,
					Replicas: []string{"2", "3", "1"},
					Ready:    true,
				},
			},
		}

		tt.change(&info)
		if info.healthy() != tt.want {
			t.Errorf("%s: got healthy = %t, want %t", name, !tt.want, tt.want)
		}
	}
}
