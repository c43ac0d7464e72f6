package remote

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
	"github.com/trivium-mq/trivium/cmd/trivium/cli/command"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const (
	// statusPoll is the interval between status requests while waiting.
	statusPoll = 100 * time.Millisecond
	// moveTimeout limits the wait for a leadership change.
	moveTimeout = 2 * time.Minute
)

// checkSuccessor returns an error if no other node could take over from node, because all
// are drained or there is none. Unreachable nodes count, as they may return.
func checkSuccessor(c *command.Client, node string) error {
	var info clusterInfo
	if err := c.Do(command.ClusterStatusCall, &info); err != nil {
		return err
	}
	for _, n := range info.Nodes {
		if n.Name != node && !n.Draining {
			return nil
		}
	}
	if len(info.Nodes) > 1 {
		return fmt.Errorf("no node can take over from node %s: all other nodes are drained", node)
	}
	return fmt.Errorf("no node can take over from node %s: the cluster has no other node", node)
}

// awaitDrained waits until other nodes lead all Raft groups.
func awaitDrained(c *command.Client, node string) error {
	late := fmt.Errorf("node %s still leads a Raft group after %v, or no other node has taken over", node, moveTimeout)
	return await(c, late, func(info *clusterInfo) bool {
		return info.led(node) == 0 && slices.ContainsFunc(info.Nodes, func(n api.ClusterNode) bool {
			return n.Name == node && n.Draining && len(n.Leads) == 0
		})
	})
}

// awaitLeader waits until node leads a Raft group.
func awaitLeader(c *command.Client, group uint32, node string) error {
	return await(c, fmt.Errorf("node %s does not lead %s after %v", node, kernel.Location{Group: group}, moveTimeout),
		func(info *clusterInfo) bool {
			return slices.ContainsFunc(info.Groups, func(g api.ClusterGroup) bool { return g.Group == group && g.Leader == node })
		})
}

// awaitHealthy waits until the cluster is healthy.
func awaitHealthy(c *command.Client) error {
	late := fmt.Errorf("after %v a group lacks its leader or a replica, or a node is unreachable or not caught up; "+
		"see `trivium status`, or run without --wait for details", moveTimeout)
	return await(c, late, (*clusterInfo).healthy)
}

// minCatalogVoters is how many voters the catalog needs to tolerate the loss of a node.
const minCatalogVoters = 3

// healthy reports whether all nodes are caught up, and every group has a leader and its voters.
func (info *clusterInfo) healthy() bool {
	staying := 0
	for _, n := range info.Nodes {
		if n.Removal == nil {
			staying++
		}
		if n.State != kernel.NodeLeader && n.State != kernel.NodeFollower && n.State != kernel.NodeLearner {
			return false
		}
	}

	for _, g := range info.Groups {
		settled := g.Ready && len(g.Learners) == 0 &&
			slices.Equal(slices.Sorted(slices.Values(g.Voters)), slices.Sorted(slices.Values(g.Replicas)))
		settled = settled && len(g.Voters) >= min(staying, info.ReplicationFactor) // a node without room is assigned no replica
		if g.Group == 0 {
			settled = len(g.Voters) >= min(len(info.Nodes), minCatalogVoters)
		}
		if g.Leader == "" || len(g.Lagging) > 0 || !settled {
			return false
		}
	}
	return len(info.Groups) > 0
}

// await polls the cluster status until wanted returns true. After moveTimeout it gives up and returns the error late.
//
// A starting node answers with status 503 if it does not know the password yet, so await asks again then. If that is still
// the answer after moveTimeout, await returns it instead of late.
func await(c *command.Client, late error, wanted func(*clusterInfo) bool) error {
	tick := time.NewTicker(statusPoll)
	defer tick.Stop()

	for end := time.After(moveTimeout); ; {
		var info clusterInfo
		err := c.Do(command.ClusterStatusCall, &info)
		if err == nil && wanted(&info) {
			return nil
		}

		refused, ok := errors.AsType[*apiclient.Error](err)
		isUnavailable := ok && refused.Status == http.StatusServiceUnavailable
		if err != nil && !isUnavailable {
			return err
		}

		select {
		case <-tick.C:
		case <-end:
			return cmp.Or(err, late)
		case <-c.Ctx.Done():
			return c.Ctx.Err()
		}
	}
}

// led counts the Raft groups that node leads or that have no leader.
func (info *clusterInfo) led(node string) (n int) {
	for _, g := range info.Groups {
		if g.Leader == node || g.Leader == "" {
			n++
		}
	}
	return n
}
