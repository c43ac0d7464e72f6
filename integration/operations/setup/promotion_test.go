package setup

import (
	"os"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const standbyID = 9

// loseFirstSite starts node 1 with a standby and the queue "kept", switches to the standby, and deletes the data of node 1.
func (s *site) loseFirstSite() {
	s.add(1, standbyID)
	s.start(1)
	s.await(1, "No problems", "status")
	s.await(1, "", "queue", "create", "kept")
	s.switchToStandby()
	s.nodes[1].Kill()
	harness.Must(s.t, os.RemoveAll(s.path(1, "data")))
}

// switchToStandby starts the standby, and promotes it in a planned switch.
func (s *site) switchToStandby() {
	for _, old := range s.nodes {
		old.ExpectExit()
	}
	s.start(standbyID)
	s.await(1, "is following", "cluster", "status")

	if out, code := harness.Command(s.t, 6*harness.Timeout, "promote", "--data", s.path(standbyID, "data")); code != 0 {
		s.t.Fatalf("promote: got exit code %d and %q, want 0", code, out)
	}
}

func TestNodeThatIsAddedAfterAPromotionJoinsThePromotedNode(t *testing.T) {
	s := newSite(t)
	s.loseFirstSite()

	s.add(4)
	s.start(4)

	s.await(4, "kept", "queue", "list")
}

func TestReinstalledNodeCreatesNoClusterBesideThePromotedNode(t *testing.T) {
	s := newSite(t)
	s.loseFirstSite()

	s.startUntil(1, "")
	s.nodes[1].ExpectExit()

	wait.Contains(wait.Within(t, 4*harness.Timeout), "the log of the reinstalled node", "standby 9 was promoted", s.nodes[1].Output)
}

func TestPromotedNodeReportsANewClusterAtTheFirstSite(t *testing.T) {
	s := newSite(t)
	s.loseFirstSite()
	s.nodes[standbyID].Kill()
	s.start(1)
	s.await(1, "ok", "health")

	s.start(standbyID)

	s.await(standbyID, "kept", "queue", "list")
	s.awaitExit(standbyID, 1, "separate clusters", "status")
}

func TestNodeThatReplacesThreeWarnsUntilItHasGrown(t *testing.T) {
	s := newSite(t)
	s.grow()
	s.add(standbyID)
	s.switchToStandby()

	s.await(standbyID, "It is meant to have at least 3", "status")
	s.start(standbyID)
	s.await(standbyID, "Add nodes", "status")

	s.add(4, 5)
	s.start(4)
	s.start(5)
	s.await(standbyID, "No problems", "status")
}

func TestNodeThatReplacesASingleNodeDoesNotWarn(t *testing.T) {
	s := newSite(t)
	s.loseFirstSite()

	s.await(standbyID, "No problems", "status")
}
