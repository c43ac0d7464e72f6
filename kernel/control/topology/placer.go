package topology

import (
	"cmp"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/placement"
)

// placer spreads new topics over the data groups. It counts the topics that this node has
// placed but not committed yet, so that concurrent declares do not all choose the same group.
type placer struct {
	loads func() map[uint32]kernel.Load // Config.Loads

	mu      sync.Mutex
	pending map[*kernel.Topic]struct{}
}

// place chooses the data group of a topic, or of each partition of a spread topic.
func (p *placer) place(s *catalog.State, t *kernel.Topic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	kind, _ := t.CountsAs()
	if t.Config.Spreads() {
		t.Spread = placement.Place(p.groups(s), kind, nil, int(t.Partitions))
		t.Location.Group = t.Spread[0]
	} else {
		t.Location.Group = placement.Place(p.groups(s), kind, nil, 1)[0]
	}
	if p.pending == nil {
		p.pending = make(map[*kernel.Topic]struct{})
	}
	p.pending[t] = struct{}{}
}

// spread returns a copy of groups, a kernel.Topic.Spread, extended to count partitions.
func (p *placer) spread(s *catalog.State, groups []uint32, count int32) []uint32 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return placement.Place(p.groups(s), kernel.LoadPartitions, groups, int(count))
}

// groups returns the data groups that take new topics, with their loads. The caller holds mu.
func (p *placer) groups(s *catalog.State) (groups []*placement.Group) {
	var loads map[uint32]kernel.Load
	if p.loads != nil {
		loads = p.loads()
	}
	s.DataGroups(func(d *catalog.DataGroup) {
		if d.Open() {
			groups = append(groups, &placement.Group{DataGroup: *d, Load: s.WithCounts(d.ID, loads[d.ID])})
		}
	})

	for t := range p.pending {
		if _, committed := s.TopicByID(t.ID); committed {
			continue
		}
		kind, _ := t.CountsAs()
		for index := range t.Partitions {
			i, ok := slices.BinarySearchFunc(groups, t.LocationOf(index).Group, func(g *placement.Group, id uint32) int {
				return cmp.Compare(g.ID, id)
			})
			if ok {
				groups[i].Load[kind]++
			}
		}
	}
	return groups
}

// release stops counting topics that were committed or abandoned.
func (p *placer) release(topics []*kernel.Topic) {
	if len(topics) == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, t := range topics {
		delete(p.pending, t)
	}
}
