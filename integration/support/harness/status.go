package harness

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

// Groups that every cluster has.
const (
	CatalogGroup = 0
	HomeGroup    = 1 // holds the default tenant's MQTT state and coordinates its Kafka groups
)

// Status is the response of GET /api/cluster.
type Status struct {
	Nodes  []StatusNode  `json:"nodes"`
	Groups []StatusGroup `json:"groups"`
}

// StatusGroup is a Raft group. It names nodes by their IDs.
type StatusGroup struct {
	Group    uint32   `json:"data_group"`
	Leader   string   `json:"leader"`
	Term     uint64   `json:"term"`
	Voters   []string `json:"voters"`
	Learners []string `json:"learners"`
	Lagging  []string `json:"lagging"`
	Replicas []string `json:"replicas"` // assigned; the first is the preferred leader
	Ready    bool     `json:"ready"`
}

// StatusNode is one node, as another one sees it.
type StatusNode struct {
	Name     string    `json:"name"`
	Zone     string    `json:"zone"`
	State    string    `json:"state"`
	Draining bool      `json:"draining"`
	Low      bool      `json:"disk_low"`
	Slow     bool      `json:"disk_slow"`
	Version  string    `json:"version"`
	Removal  *struct{} `json:"removal"` // nil unless the node is being removed
	Replicas []struct {
		Group           uint32 `json:"data_group"`
		Leads           bool   `json:"leader"`
		Votes           bool   `json:"voter"`
		FullyReplicated bool   `json:"fully_replicated"`
	} `json:"replicas"`
}

// Checksum is an entry of GET /api/cluster/checksums. It covers a partition, the
// remaining state of a data group, or the catalog.
type Checksum struct {
	Catalog   bool   `json:"catalog"`
	Group     uint32 `json:"data_group"`
	Vhost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition uint64 `json:"partition"`
	Index     uint64 `json:"index"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	Records   string `json:"records"`
	Windows   string `json:"share_groups"`
}

// API returns a client that logs in as the cluster's administrator.
func (n *Node) API() API { return n.Addresses.API().As(n.login()) }

// request calls the node's HTTP API and decodes the response into out, which may be nil. It gives
// up on a node that is paused or cut off.
func (n *Node) request(method, path string, body, out any) error {
	api := n.API()
	api.Timeout = 10 * time.Second
	response, err := api.Try(method, path, body)
	if err != nil || out == nil || response == "" {
		return err
	}
	return json.Unmarshal([]byte(response), out)
}

// Get decodes the JSON response of an HTTP API path into out.
func (n *Node) Get(path string, out any) error { return n.request(http.MethodGet, path, nil, out) }

// Delete sends a DELETE request to an HTTP API path.
func (n *Node) Delete(path string) error { return n.request(http.MethodDelete, path, nil, nil) }

// Status returns the node's view of the cluster.
func (n *Node) Status() (s Status, err error) {
	err = n.request(http.MethodGet, "/api/cluster", nil, &s)
	return s, err
}

// Drain asks the node to transfer all its leaderships to other nodes, even if a group needs it
// for its quorum.
func (n *Node) Drain() error {
	return n.request(http.MethodPut, "/api/cluster/nodes/"+strconv.Itoa(n.ID)+"/drain?force=true", nil, nil)
}

// Undrain reverses Drain.
func (n *Node) Undrain() error {
	return n.request(http.MethodDelete, "/api/cluster/nodes/"+strconv.Itoa(n.ID)+"/drain", nil, nil)
}

// LeadGroup makes the node the leader of a group. It stays a data group's preferred leader.
func (n *Node) LeadGroup(group uint32) error {
	return n.request(http.MethodPut, fmt.Sprintf("/api/cluster/data-groups/%d/leader", group),
		fmt.Sprintf(`{"node": "%d"}`, n.ID), nil)
}

// Lead makes the node the leader of all groups in which it votes, including the catalog.
func (n *Node) Lead() error {
	s, err := n.Status()
	for _, g := range s.Groups {
		if err == nil && slices.Contains(g.Voters, strconv.Itoa(n.ID)) {
			err = n.LeadGroup(g.Group)
		}
	}
	return err
}

// Rebalance undoes Lead and LeadGroup.
func (n *Node) Rebalance() error {
	return n.request(http.MethodPost, "/api/cluster/rebalance", nil, nil)
}

// Isolate splits a queue or topic of the default tenant off into a new data group, and returns that group.
func (n *Node) Isolate(name string) (uint32, error) {
	api := n.API()
	api.Timeout = time.Minute
	response, err := api.Try(http.MethodPost, "/api/cluster/isolate", map[string]string{"vhost": "/", "name": name})
	if err != nil {
		return 0, err
	}
	var out struct {
		Group uint32 `json:"data_group"`
	}
	err = json.Unmarshal([]byte(response), &out)
	return out.Group, err
}

// QueueGroup returns the data group of a durable queue of the default tenant.
func (n *Node) QueueGroup(name string) (uint32, error) { return n.dataGroup("queues", name) }

// TopicGroup returns the data group of a topic of the default tenant.
func (n *Node) TopicGroup(name string) (uint32, error) { return n.dataGroup("topics", name) }

func (n *Node) dataGroup(resource, name string) (uint32, error) {
	var info struct {
		Group uint32 `json:"data_group"`
	}
	err := n.Get("/api/"+resource+"/%2F/"+url.PathEscape(name), &info)
	if err == nil && info.Group == 0 {
		err = fmt.Errorf("%s is not stored in a data group", name)
	}
	return info.Group, err
}

// RemoveNode asks n to remove another node from the cluster, and waits until it has left.
func (n *Node) RemoveNode(gone *Node) error {
	gone.ExpectExit()
	var pending json.RawMessage
	err := n.request(http.MethodDelete, "/api/cluster/nodes/"+strconv.Itoa(gone.ID), nil, &pending)
	if err == nil && pending != nil {
		err = fmt.Errorf("the removal of node %d has stalled: %s", gone.ID, pending)
	}
	return err
}

// Leader returns the leader of HomeGroup; see GroupLeader.
func (c *Cluster) Leader(timeout time.Duration) (*Node, error) {
	return c.GroupLeader(HomeGroup, timeout)
}

// GroupLeader waits until all reachable nodes that know a group's leader agree on it.
func (c *Cluster) GroupLeader(group uint32, timeout time.Duration) (leader *Node, err error) {
	if len(c.Nodes) == 1 {
		return c.Nodes[0], nil
	}
	err = wait.Poll(timeout, func() error {
		leader = nil
		for _, n := range c.Nodes {
			if n.paused.Load() {
				continue
			}
			s, _ := n.Status() // the node may be down
			for _, g := range s.Groups {
				if id, _ := strconv.Atoi(g.Leader); g.Group == group && id > 0 && id <= len(c.Nodes) {
					if leader != nil && leader != c.Nodes[id-1] {
						return fmt.Errorf("nodes disagree on the leader of group %d: %d or %d", group, leader.ID, id)
					}
					leader = c.Nodes[id-1]
				}
			}
		}
		if leader == nil {
			return fmt.Errorf("group %d has no leader", group)
		}
		return nil
	})
	return leader, err
}

// NextLeader waits until HomeGroup has a leader other than last, and returns that leader.
func (c *Cluster) NextLeader(last *Node, timeout time.Duration) (*Node, error) {
	return c.NextGroupLeader(HomeGroup, last, timeout)
}

// NextGroupLeader waits until a group has a leader other than last.
func (c *Cluster) NextGroupLeader(group uint32, last *Node, timeout time.Duration) (leader *Node, err error) {
	err = wait.Poll(timeout, func() error {
		if leader, err = c.GroupLeader(group, 0); err == nil && leader == last {
			err = fmt.Errorf("node %d still leads group %d", last.ID, group)
		}
		return err
	})
	return leader, err
}

// WaitFastDisks waits until no node reports a slow disk, which it does for 30 s after a slow write.
func (c *Cluster) WaitFastDisks(timeout time.Duration) error {
	return wait.Poll(timeout, func() error {
		s, err := c.Nodes[0].Status()
		if err != nil {
			return err
		}

		for _, m := range s.Nodes {
			if m.Slow {
				return fmt.Errorf("node %s reports a slow disk", m.Name)
			}
		}
		return nil
	})
}

// WaitHealthy waits until every member reports all members as reachable and fully
// replicated, and every group as having its assigned voters and its preferred leader.
func (c *Cluster) WaitHealthy(timeout time.Duration) error {
	if len(c.Nodes) == 1 {
		return nil // a single node is healthy once it is ready
	}
	return wait.Poll(timeout, func() error {
		for _, n := range c.Nodes {
			if n.Removed {
				continue
			}
			s, err := n.Status()
			if err != nil {
				return err
			}
			if err := c.checkHealthy(s); err != nil {
				return fmt.Errorf("status from node %d: %w", n.ID, err)
			}
		}
		return nil
	})
}

func (c *Cluster) checkHealthy(s Status) error {
	var bad []string
	want, unfit := 0, map[string]bool{}
	for _, n := range c.Nodes {
		if !n.Removed {
			want++
		}
	}
	for _, m := range s.Nodes {
		good := slices.Contains([]string{"leader", "follower", "learner"}, m.State)
		for _, r := range m.Replicas {
			good = good && (r.Votes || r.Group == CatalogGroup) && r.FullyReplicated
		}
		if !good {
			bad = append(bad, fmt.Sprintf("%+v", m))
		}
		unfit[m.Name] = m.Draining || m.Low || m.Slow
	}
	for _, g := range s.Groups {
		good := g.Leader != "" && len(g.Lagging) == 0 && len(g.Voters) >= min(want, 3)
		if g.Group != CatalogGroup {
			good = good && g.Ready && len(g.Learners) == 0 && slices.Equal(g.Voters, slices.Sorted(slices.Values(g.Replicas))) &&
				(g.Leader == g.Replicas[0] || unfit[g.Replicas[0]])
		}
		if !good {
			bad = append(bad, fmt.Sprintf("%+v", g))
		}
	}
	if len(bad) > 0 || len(s.Nodes) != want {
		return fmt.Errorf("%d of %d nodes listed, unhealthy: %s", len(s.Nodes), want, strings.Join(bad, "; "))
	}
	return nil
}

// same compares checksums. Only the catalog must be at the same log index, because the
// data log can advance without changing a partition.
func (s Checksum) same(other Checksum) bool {
	if !s.Catalog {
		s.Index, other.Index = 0, 0
	}
	return s == other
}

// SameChecksums waits until all replicas of each group report the same checksums. Clients
// must not publish or declare meanwhile.
func (c *Cluster) SameChecksums(timeout time.Duration) error {
	if len(c.Nodes) == 1 {
		return nil
	}
	return wait.Poll(timeout, func() error {
		first, partitions := map[uint32][]Checksum{}, 0
		for _, n := range c.Nodes {
			if n.Removed {
				continue
			}
			var sums struct {
				Checksums []Checksum `json:"checksums"`
			}
			if err := n.Get("/api/cluster/checksums", &sums); err != nil {
				return err
			}
			groups := map[uint32][]Checksum{}
			for _, s := range sums.Checksums {
				groups[s.Group] = append(groups[s.Group], s)
				if s.Topic != "" {
					partitions++
				}
			}
			for id, list := range groups {
				if first[id] == nil {
					first[id] = list
				}
				if len(list) != len(first[id]) {
					return fmt.Errorf("group %d: node %d has %d checksums, another one has %d",
						id, n.ID, len(list), len(first[id]))
				}
				for i, s := range list {
					if !s.same(first[id][i]) {
						return fmt.Errorf("node %d: %+v, another one: %+v", n.ID, s, first[id][i])
					}
				}
			}
		}
		if catalog := first[CatalogGroup]; partitions == 0 || len(catalog) == 0 || catalog[0].Index == 0 {
			return errors.New("catalog or partition checksums are missing")
		}
		return nil
	})
}

// Put sends a JSON body to a path of the node's HTTP API.
func (n *Node) Put(path, body string) error {
	return n.request(http.MethodPut, path, body, nil)
}

// HasAlarm reports whether the health check for alarms fails.
func (a Addresses) HasAlarm(t testing.TB) bool {
	t.Helper()
	return a.API().Status(t, http.MethodGet, "health/checks/alarms") == http.StatusServiceUnavailable
}
