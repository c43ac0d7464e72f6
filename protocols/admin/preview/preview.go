// Package preview says what a change would do. The caller makes the real change on a copy of the catalog, and the
// package compares the copy with the cluster: what is lost, what stops, and which objects a policy or a rule reaches.
package preview

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Services are those of one catalog.
type Services struct {
	*broker.Broker
	Shovels *shovel.Service
}

// Preview compares a cluster with a changed copy. It is not safe for concurrent use.
type Preview struct {
	Now Services
	// After takes the changes; see broker.Broker.Copy. Make all of them before the first comparison.
	After Services
	// Stored is needed by the reports and by the comparisons of limits.
	Stored match.Stored

	tightened map[string][]string    // by tenant; see tightenedIn
	patterns  map[string]*policy.Set // compiled, by their text
}

// New returns a preview without changes.
func New(b *broker.Broker, shovels *shovel.Service) *Preview {
	after := b.Copy()
	return &Preview{
		Now:       Services{b, shovels},
		After:     Services{after, shovels.OnCopy(after.View, after.Topology)},
		tightened: map[string][]string{},
		patterns:  map[string]*policy.Set{},
	}
}

// AsOperator makes a change in a tenant of the copy, with a client that skips permission checks.
func (p *Preview) AsOperator(tenant string, change func(*topology.Client) error) error {
	t, ok := p.After.View.Tenant(tenant)
	if !ok {
		return topology.NoTenant(tenant)
	}
	return change(p.After.Topology.Actor(t, kernel.Unrestricted))
}

// Stop is an object that does not work after the change.
type Stop struct {
	topology.Stop
	IsNew bool // the object works better now, or does not exist
}

// Stops lists the objects that do not work after the change, by tenant, kind and name.
func (p *Preview) Stops() (list []Stop) {
	after := append(p.After.Topology.Stops(), p.After.Shovels.Stops()...)
	if len(after) == 0 {
		return nil
	}

	key := func(s topology.Stop, effect string) [5]string {
		return [...]string{s.Tenant, s.Kind, s.Name, s.User, effect}
	}
	now := map[[5]string]bool{}
	for _, s := range append(p.Now.Topology.Stops(), p.Now.Shovels.Stops()...) {
		now[key(s, s.Effect)] = true
	}
	for _, s := range after {
		list = append(list, Stop{s, !now[key(s, s.Effect)] && !now[key(s, topology.StopsWholly)]})
	}

	slices.SortStableFunc(list, func(a, b Stop) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return list
}
