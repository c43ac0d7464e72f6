package harness

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Status is the response of GET /api/cluster.
type Status struct {
	Nodes []StatusNode `json:"nodes"`
}

// StatusNode is one node, as another one sees it.
type StatusNode struct {
	Name     string `json:"name"`
	State    string `json:"state"`
	Draining bool   `json:"draining"`
	Version  string `json:"version"`
	Replicas []struct {
		Group           uint32 `json:"group"`
		Leads           bool   `json:"leader"`
		Votes           bool   `json:"voter"`
		FullyReplicated bool   `json:"fully_replicated"`
	} `json:"replicas"`
}

// Checksum is an entry of GET /api/cluster/checksums. It covers a partition, the
// remaining state of a data group, or the catalog.
type Checksum struct {
	Catalog   bool   `json:"catalog"`
	Vhost     string `json:"vhost"`
	Topic     string `json:"topic"`
	Partition uint64 `json:"partition"`
	Index     uint64 `json:"index"`
	Start     int64  `json:"start"`
	End       int64  `json:"end"`
	Records   string `json:"records"`
	Windows   string `json:"share_groups"`
}

// Node states.
const (
	stateLeader   = "leader"
	stateFollower = "follower"
)

var statusClient = &http.Client{Timeout: 10 * time.Second}

// request calls the node's HTTP API and decodes the response into out, which may be nil.
func (n *Node) request(method, path string, body []byte, out any) error {
	req, err := http.NewRequest(method, "http://"+n.HTTP+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.SetBasicAuth(n.login())
	resp, err := statusClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(io.LimitReader(resp.Body, 1<<24))
	if err != nil {
		return err
	}
	if resp.StatusCode >= 300 {
		return fmt.Errorf("%s %s of node %d: %s: %s", method, path, n.ID, resp.Status, b)
	}
	if out == nil {
		return nil
	}
	return json.Unmarshal(b, out)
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

// Drain asks the node to transfer its leadership to another node.
func (n *Node) Drain() error {
	return n.request(http.MethodPut, "/api/cluster/nodes/"+strconv.Itoa(n.ID)+"/drain", nil, nil)
}

// Undrain reverses Drain.
func (n *Node) Undrain() error {
	return n.request(http.MethodDelete, "/api/cluster/nodes/"+strconv.Itoa(n.ID)+"/drain", nil, nil)
}

// Lead transfers leadership to the node.
func (n *Node) Lead() error {
	return n.request(http.MethodPut, "/api/cluster/groups/1/leader", fmt.Appendf(nil, `{"node": "%d"}`, n.ID), nil)
}

// RemoveNode asks n to remove another node from the cluster.
func (n *Node) RemoveNode(gone *Node) error {
	return n.request(http.MethodDelete, "/api/cluster/nodes/"+strconv.Itoa(gone.ID), nil, nil)
}

// eventually retries until try succeeds. On timeout it returns the last error.
func eventually(timeout time.Duration, try func() error) error {
	deadline := time.Now().Add(timeout)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := try()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("after %v: %w", timeout, err)
		}
		<-tick.C
	}
}

// Leader waits until all reachable nodes agree on the leader.
func (c *Cluster) Leader(timeout time.Duration) (leader *Node, err error) {
	if c.config.Nodes == 1 {
		return c.Nodes[0], nil
	}
	err = eventually(timeout, func() error {
		leader = nil
		for _, n := range c.Nodes {
			s, err := n.Status()
			if err != nil {
				continue // the node may be down
			}
			for _, m := range s.Nodes {
				if id, _ := strconv.Atoi(m.Name); m.State == stateLeader && id > 0 && id <= len(c.Nodes) {
					if leader != nil && leader != c.Nodes[id-1] {
						return fmt.Errorf("nodes disagree on the leader: %d or %d", leader.ID, id)
					}
					leader = c.Nodes[id-1]
				}
			}
		}
		if leader == nil {
			return errors.New("no leader")
		}
		return nil
	})
	return leader, err
}

// NextLeader waits for a leader other than last.
func (c *Cluster) NextLeader(last *Node, timeout time.Duration) (leader *Node, err error) {
	err = eventually(timeout, func() error {
		if leader, err = c.Leader(0); err == nil && leader == last {
			err = fmt.Errorf("node %d is still the leader", last.ID)
		}
		return err
	})
	return leader, err
}

// WaitHealthy waits until there is a leader and every member reports all members as
// reachable, fully replicated voters.
func (c *Cluster) WaitHealthy(timeout time.Duration) error {
	if c.config.Nodes == 1 {
		return nil // a single node is healthy once it is ready
	}
	return eventually(timeout, func() error {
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
		_, err := c.Leader(0)
		return err
	})
}

func (c *Cluster) checkHealthy(s Status) error {
	var bad []string
	want := 0
	for _, n := range c.Nodes {
		if !n.Removed {
			want++
		}
	}
	for _, m := range s.Nodes {
		good := len(m.Replicas) == 2 && (m.State == stateLeader || m.State == stateFollower)
		for _, r := range m.Replicas {
			good = good && r.Votes && r.FullyReplicated
		}
		if !good {
			bad = append(bad, fmt.Sprintf("%+v", m))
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

// SameChecksums waits until all nodes report the same catalog and partition checksums.
// Clients must not publish or declare meanwhile.
func (c *Cluster) SameChecksums(timeout time.Duration) error {
	if c.config.Nodes == 1 {
		return nil
	}
	return eventually(timeout, func() error {
		var first []Checksum
		for _, n := range c.Nodes {
			if n.Removed {
				continue
			}
			var sums struct {
				Checksums []Checksum `json:"checksums"`
			}
			if err := n.request(http.MethodGet, "/api/cluster/checksums", nil, &sums); err != nil {
				return err
			}
			if first == nil {
				first = sums.Checksums
			}
			if len(sums.Checksums) != len(first) {
				return fmt.Errorf("node %d has %d partitions, another one has %d", n.ID, len(sums.Checksums), len(first))
			}
			for i, s := range sums.Checksums {
				if !s.same(first[i]) {
					return fmt.Errorf("node %d: %+v, another one: %+v", n.ID, s, first[i])
				}
			}
		}
		if len(first) < 3 || !first[0].Catalog || first[0].Index == 0 {
			return errors.New("catalog or partition checksums are missing")
		}
		return nil
	})
}

// Put sends a JSON body to a path of the node's HTTP API.
func (n *Node) Put(path, body string) error {
	return n.request(http.MethodPut, path, []byte(body), nil)
}
