package catalog

import (
	"fmt"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/version"
)

// RaiseVersion raises the cluster version. A version that has been reached is not an error. It
// fails with CodePrecondition if a member's record does not support the version.
type RaiseVersion struct {
	Version version.Number
	Release string // the first release that supports Version; older programs name it in their errors
}

func (op RaiseVersion) apply(s *State, res *Result) error {
	if op.Version <= s.Version() {
		return nil
	}

	var behind []string
	s.AllNodes(func(n *Node) {
		if n.Supports.Max < op.Version {
			behind = append(behind, fmt.Sprintf("node %s runs %s", n.ID, n.Version))
		}
	})
	if len(behind) > 0 {
		return kernel.NewError(kernel.CodePrecondition,
			"not all nodes support cluster version %d: %s; upgrade or remove them first",
			op.Version, strings.Join(behind, ", "))
	}
	s.raised = op
	return res.changed(op)
}

// Version returns the cluster version. It never falls, so a node may use a version's features as
// soon as any state of its own replica has it.
func (s *State) Version() version.Number { return max(s.raised.Version, version.V1) }

// CheckSupported returns an error that matches ErrVersion and version.ErrUnsupported if the
// cluster version is beyond this program. A version below version.Oldest is no error, because a new
// replica passes through it while it applies the log.
func (s *State) CheckSupported() error {
	if s.Version() <= version.Latest {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrVersion, version.Check(s.Version(), s.raised.Release))
}

// CommonVersion returns the highest cluster version that the records of all members support, and the
// highest that any of them does. Without members, both are this program's.
func (s *State) CommonVersion() (all, some version.Number) {
	if s.nodes.Len() == 0 {
		return version.Latest, version.Latest
	}
	all = ^version.Number(0)
	s.AllNodes(func(n *Node) {
		all = min(all, n.Supports.Max)
		some = max(some, n.Supports.Max)
	})
	return all, some
}

// Finalize returns the ops that store the current records of some members and then raise the cluster version as far as
// all members allow. For the other members, the stored records are used. Finalize fails with CodePrecondition if the
// version cannot rise although a member supports a later one.
func (s *State) Finalize(current ...Node) ([]Op, error) {
	var ops []Op
	for _, n := range current {
		ops = append(ops, PutNode{n})
	}

	next, _, err := s.Apply(ops)
	if err != nil {
		return nil, err
	}

	target, some := next.CommonVersion()
	if target <= next.Version() {
		target = some
	}
	raise := RaiseVersion{Version: target, Release: target.Release()}
	if _, _, err := next.Apply([]Op{raise}); err != nil {
		return nil, err
	}
	return append(ops, raise), nil
}
