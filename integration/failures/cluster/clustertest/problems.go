package clustertest

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// WantNamed waits until another node lists a problem of a kind for a faulty one. It does nothing unless
// ChecksStatus is set, because the wait makes the fault last longer.
func (a *Fixture) WantNamed(faulty *harness.Node, kind string) {
	if !a.ChecksStatus {
		return
	}

	api := a.Without(faulty)[0].API()
	a.Must(wait.Poll(wait.Timeout, func() error {
		list, err := api.Problems()
		names := func(p harness.Problem) bool { return p.Kind == kind && p.Object == strconv.Itoa(faulty.ID) }
		if err == nil && !slices.ContainsFunc(list, names) {
			return fmt.Errorf("got %+v", list)
		}
		return err
	}), "the problem %s of node %d", kind, faulty.ID)
}

// WantCleanStatus waits until no node lists a problem, other than the warnings of what the faults have
// refused and discarded.
func (a *Fixture) WantCleanStatus() {
	lasts := func(p harness.Problem) bool {
		return p.Severity == "error" || (p.Kind != "refusals" && p.Kind != "discards")
	}
	for _, n := range a.Nodes() {
		a.Must(wait.Poll(2*wait.Timeout, func() error {
			list, err := n.API().Problems()
			if err == nil && slices.ContainsFunc(list, lasts) {
				return fmt.Errorf("got %+v", list)
			}
			return err
		}), "a clean status at node %d", n.ID)
	}
}
