package cli

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	// statusPoll is the interval between status requests while waiting.
	statusPoll = 100 * time.Millisecond
	// moveTimeout limits the wait for a leadership change.
	moveTimeout = 2 * time.Minute
)

// wrongLeaderTimeout is how long a node other than the requested one may be the active
// leader before the transfer counts as failed.
var wrongLeaderTimeout = 10 * time.Second

// checkSuccessor returns an error if no other node could take over from node, because all
// are drained or there is none. Unreachable nodes count, as they may return.
func checkSuccessor(c *client, node string) error {
	var s clusterInfo
	if err := c.get("cluster", &s); err != nil {
		return err
	}
	for _, n := range s.Nodes {
		if n.Name != node && !n.Draining {
			return nil
		}
	}
	if len(s.Nodes) > 1 {
		return fmt.Errorf("no node can take over from node %s: all other nodes are drained", node)
	}
	return fmt.Errorf("no node can take over from node %s: the cluster has no other node", node)
}

// activeLeader returns the node that handles clients, or "" if there is none. It requests
// /api/overview, which only that node answers: a newly elected Raft leader must first load
// its state, and may fail to.
func activeLeader(c *client) (string, error) {
	var overview struct{ Node string }
	err := c.get("overview", &overview)
	if r, ok := errors.AsType[*apiError](err); ok && r.status == http.StatusServiceUnavailable {
		return "", nil
	}
	return strings.TrimPrefix(overview.Node, "trivium@"), err
}

// awaitDrained waits until node leads no Raft group and another node is active.
func awaitDrained(c *client, node string) error {
	return awaitNode(c, node, "is still the leader after %v, or no other node has taken over", func(s *clusterInfo, n *nodeInfo) (bool, error) {
		if !n.Draining || len(n.Leads) > 0 || s.led(node) > 0 {
			return false, nil
		}
		leader, err := activeLeader(c)
		return leader != "" && leader != node, err
	})
}

// awaitActive waits until node is the active leader. It fails if another node stays active
// for wrongLeaderTimeout.
func awaitActive(c *client, node string) error {
	var since time.Time // when another node was first seen active
	return awaitNode(c, node, "is not the active leader after %v", func(_ *clusterInfo, n *nodeInfo) (bool, error) {
		leader, err := activeLeader(c)
		switch {
		case err != nil:
			return false, err
		case leader == node:
			return n.State == kernel.NodeLeader, nil
		case leader == "":
			since = time.Time{}
		case since.IsZero():
			since = time.Now()
		case time.Since(since) > wrongLeaderTimeout:
			return false, wrongLeaderError{node, leader}
		}
		return false, nil
	})
}

// wrongLeaderError reports that a node other than the requested one is active.
type wrongLeaderError struct{ node, leader string }

func (e wrongLeaderError) Error() string {
	return fmt.Sprintf("node %s did not become the leader; node %s is the leader", e.node, e.leader)
}

// awaitNode waits until wanted holds for node. late is the timeout message, with a %v for
// the timeout.
func awaitNode(c *client, node, late string, wanted func(*clusterInfo, *nodeInfo) (bool, error)) error {
	return await(c, fmt.Errorf("node %s "+late, node, moveTimeout), func(s *clusterInfo) (bool, error) {
		if i := slices.IndexFunc(s.Nodes, func(n nodeInfo) bool { return n.Name == node }); i >= 0 {
			return wanted(s, &s.Nodes[i])
		}
		return false, nil
	})
}

// awaitHealthy waits until there is one active leader, the cluster has all its voters, and
// any further nodes are learners.
func awaitHealthy(c *client) error {
	late := fmt.Errorf("after %v there is no leader, or a node is unreachable or not caught up; run without --wait for details", moveTimeout)
	return await(c, late, func(s *clusterInfo) (bool, error) { return s.healthy(), nil })
}

func (s *clusterInfo) healthy() bool {
	count := map[kernel.NodeState]int{}
	for _, n := range s.Nodes {
		count[n.State]++
	}
	voters := count[kernel.NodeLeader] + count[kernel.NodeFollower]
	return count[kernel.NodeLeader] == 1 && voters >= min(len(s.Nodes), kernel.MaxVoters) && voters+count[kernel.NodeLearner] == len(s.Nodes)
}

// await polls the cluster status until wanted holds. It returns late after moveTimeout.
func await(c *client, late error, wanted func(*clusterInfo) (bool, error)) error {
	tick := time.NewTicker(statusPoll)
	defer tick.Stop()
	for end := time.After(moveTimeout); ; {
		var s clusterInfo
		if err := c.get("cluster", &s); err != nil {
			return err
		}
		if there, err := wanted(&s); there || err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-end:
			return late
		case <-c.ctx.Done():
			return c.ctx.Err()
		}
	}
}

// led counts the Raft groups that node leads or that have no leader.
func (s *clusterInfo) led(node string) (n int) {
	for _, g := range s.Groups {
		if g.Leader == node || g.Leader == "" {
			n++
		}
	}
	return n
}
