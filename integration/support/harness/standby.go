package harness

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/integration/support/wait"
)

// StatusStandby is what a cluster reports about its standby.
type StatusStandby struct {
	State    string   `json:"state"`
	Behind   int64    `json:"behind_ms"`
	Waiting  string   `json:"waiting"`
	Warnings []string `json:"warnings"`
	Switch   string   `json:"switch"`
}

// NewStandby returns an unstarted standby with the last of the spare IDs. It is not added to c.Nodes.
func (c *Cluster) NewStandby(args ...string) *Node {
	c.t.Helper()
	n := &Node{ID: c.config.Nodes + SpareNodes, Dir: c.t.TempDir(), Binary: c.binary, cluster: c}
	n.Args = append([]string{"--standby"}, args...)
	n.Logs = filepath.Join(c.logs(), "standby.log")
	n.Ready = func() bool { return strings.Contains(n.Output(), "startup complete") } // as a standby, or after its promotion
	Must(c.t, n.assignAddresses())

	c.t.Cleanup(func() {
		n.Kill()
		n.failOnCrash(c.t)
		if c.t.Failed() && n.run != nil {
			c.t.Logf("the standby wrote (end):\n%s", n.Output())
		}
	})
	return n
}

// Standby returns the node's view of its cluster's standby. It is zero if there is none, or the node does not answer.
func (n *Node) Standby() StatusStandby {
	var status struct {
		Standbys []StatusStandby `json:"standbys"`
	}
	if n.Get("/api/cluster", &status) != nil || len(status.Standbys) == 0 {
		return StatusStandby{}
	}
	return status.Standbys[0]
}

// WaitStandby waits until the standby of the node's cluster has all that was confirmed before the call.
func (n *Node) WaitStandby(timeout time.Duration) error {
	begun := time.Now()
	return wait.Poll(timeout, func() error {
		passed := time.Since(begun)
		if s := n.Standby(); s.State != "following" || s.Behind >= passed.Milliseconds() {
			return fmt.Errorf("the standby has not caught up: %+v", s)
		}
		return nil
	})
}
