package cluster

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// wantNamed waits until another node lists a problem of a kind for a faulty one. It does nothing unless
// checksStatus is set, because the wait makes the fault last longer.
func (a *testCluster) wantNamed(faulty *harness.Node, kind string) {
	if !a.checksStatus {
		return
	}

	api := a.without(faulty)[0].API()
	a.must(wait.Poll(wait.Timeout, func() error {
		list, err := api.Problems()
		names := func(p harness.Problem) bool { return p.Kind == kind && p.Object == strconv.Itoa(faulty.ID) }
		if err == nil && !slices.ContainsFunc(list, names) {
			return fmt.Errorf("got %+v", list)
		}
		return err
	}), "the problem %s of node %d", kind, faulty.ID)
}

// wantCleanStatus waits until no node lists a problem, other than the warnings of what the faults have
// refused and discarded.
func (a *testCluster) wantCleanStatus() {
	lasts := func(p harness.Problem) bool {
		return p.Severity == "error" || (p.Kind != "refusals" && p.Kind != "discards")
	}
	for _, n := range a.nodes() {
		a.must(wait.Poll(2*wait.Timeout, func() error {
			list, err := n.API().Problems()
			if err == nil && slices.ContainsFunc(list, lasts) {
				return fmt.Errorf("got %+v", list)
			}
			return err
		}), "a clean status at node %d", n.ID)
	}
}
