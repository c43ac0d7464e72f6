package cli

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// changing starts a fake node whose /api/overview reports the given leaders in
// order, repeating the last; "" means no leader. It returns a counter of the
// overview requests.
func changing(t *testing.T, overviews ...string) (asked *int) {
	asked = new(int)
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/overview" {
			_, _ = io.WriteString(w, strings.Replace(twoNodes, `{"cluster"`, `{"leader":"1","cluster"`, 1))
			return
		}
		now := overviews[min(*asked, len(overviews)-1)]
		if *asked++; now == "" {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, `{"node":"trivium@`+now+`"}`)
	}))
	t.Cleanup(node.Close)
	t.Setenv(envURL, node.URL)
	return asked
}

// TestRebalanceJustAfterAMove checks that rebalance --wait retries if the first
// response names the previous leader.
func TestRebalanceJustAfterAMove(t *testing.T) {
	defer func(before time.Duration) { wrongLeaderTimeout = before }(wrongLeaderTimeout)
	wrongLeaderTimeout = 0
	asked := 0
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/api/overview":
			_, _ = io.WriteString(w, `{"node":"trivium@1"}`)
		case "/api/cluster/rebalance":
			asked++
			_, _ = io.WriteString(w, `{"leader":"`+[]string{"2", "1"}[min(asked-1, 1)]+`"}`)
		default:
			_, _ = io.WriteString(w, twoNodes)
		}
	}))
	t.Cleanup(node.Close)
	t.Setenv(envURL, node.URL)
	if out, err := execute("", "cluster", "rebalance", "--wait"); err != nil || !strings.Contains(out, "node 1 is the active leader") || asked != 2 {
		t.Errorf("cluster rebalance --wait: got %q, error %v after %d rebalance requests; want leader 1 after 2", out, err, asked)
	}
}

// TestWaitForActiveLeader checks that --wait returns only when the new leader
// serves clients, and fails if another node does so instead.
func TestWaitForActiveLeader(t *testing.T) {
	defer func(before time.Duration) { wrongLeaderTimeout = before }(wrongLeaderTimeout)
	for _, command := range []string{"move 1 1", "rebalance"} {
		asked := changing(t, "2", "", "", "1")
		if out, err := execute("", append(append([]string{"cluster"}, strings.Fields(command)...), "--wait")...); err != nil || !strings.Contains(out, "node 1 is the active leader") || *asked != 4 {
			t.Errorf("cluster %s --wait: got %q, error %v after %d polls; want leader 1 after 4", command, out, err, *asked)
		}
		wrongLeaderTimeout = 0
		changing(t, "", "2")
		if out, err := execute("", append(append([]string{"cluster"}, strings.Fields(command)...), "--wait")...); err == nil || err.Error() != "node 1 did not become the leader; node 2 is the leader" {
			t.Errorf("cluster %s --wait: got %q, error %v; want an error that names node 2 as leader", command, out, err)
		}
		wrongLeaderTimeout = 10 * time.Second
	}
	asked := changing(t, "", "2", "1")
	if out, err := execute("", "cluster", "drain", "2", "--wait"); err != nil || *asked != 3 {
		t.Errorf("cluster drain --wait: got %q, error %v after %d polls; want success after 3", out, err, *asked)
	}
}

// TestStatusWaitCondition checks which node states end cluster status --wait.
// The command waits for a learner only if the cluster needs it as a voter.
func TestStatusWaitCondition(t *testing.T) {
	for states, want := range map[string]bool{
		"leader":                               true,
		"leader,follower,follower":             true,
		"leader,follower,follower,learner":     true,
		"leader,follower,learner":              false,
		"leader,follower,catching up":          false,
		"leader,follower,follower,unreachable": false,
		"follower,follower,follower":           false,
	} {
		var s clusterInfo
		for state := range strings.SplitSeq(states, ",") {
			s.Nodes = append(s.Nodes, nodeInfo{State: kernel.NodeState(state)})
		}
		if s.healthy() != want {
			t.Errorf("node states %s: got ready = %t, want %t", states, !want, want)
		}
	}
}
