package broker

import (
	"cmp"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// coordinators returns the sorted Raft IDs of the nodes that should coordinate a
// protocol's consumer groups.
func (b *Broker) coordinators(p kernel.Protocol) []string {
	self := b.node.ID()
	list := []string{}
	aside := false // this node is draining or has no such listener
	for _, m := range b.node.Members() {
		if m.Self {
			aside = m.Draining || !listens(m.Fronts, p)
			continue
		}
		if m.Reachable && !m.Draining && m.Reported && listens(m.Fronts, p) {
			list = append(list, m.Raft)
		}
	}
	if !aside || len(list) == 0 {
		list = append(list, self)
	}
	slices.Sort(list)
	return list
}

// listens reports whether a node advertises a listener for the protocol.
func listens(fronts map[string]string, p kernel.Protocol) bool {
	for name := range fronts {
		if name, _, _ := strings.Cut(name, "/"); name == string(p) {
			return true
		}
	}
	return false
}

// Coordinator picks the coordinator for a name by rendezvous hashing, so that losing a
// node moves only its own groups. nodes must not be empty.
func Coordinator(nodes []Tenure, tenant, name string) (node Tenure) {
	best := uint64(0)
	for i, n := range nodes {
		if s := score(n.Node, tenant, name); i == 0 || s > best {
			node, best = n, s
		}
	}
	return node
}

// Ranked returns the node names in order of preference as coordinator for name.
func Ranked(nodes []Tenure, tenant, name string) []string {
	out := make([]string, len(nodes))
	for i := range nodes {
		out[i] = nodes[i].Node
	}
	slices.SortFunc(out, func(a, b string) int {
		return cmp.Compare(score(b, tenant, name), score(a, tenant, name))
	})
	return out
}

func score(node, tenant, name string) uint64 {
	h := fnv.New64a()
	for _, s := range []string{node, tenant, name} {
		_, _ = h.Write([]byte(s))
		_, _ = h.Write([]byte{0})
	}
	return mix(h.Sum64())
}

// mix is the splitmix64 finalizer.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
