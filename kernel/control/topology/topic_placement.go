package topology

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/policy"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// placer spreads new topics over the data groups. It counts the topics that this node has
// placed but not committed yet, so that concurrent declares do not all choose the same group.
type placer struct {
	mu      sync.Mutex
	pending map[*kernel.Topic]struct{}
}

// place puts a topic on the ready data group with the fewest partitions. Of a spread topic it
// puts only partition 0 there.
func (p *placer) place(s *catalog.State, t *kernel.Topic) {
	p.mu.Lock()
	defer p.mu.Unlock()
	pending := make(map[uint32]int)
	for other := range p.pending {
		if _, committed := s.TopicByID(other.ID); !committed {
			for i := range other.Partitions {
				pending[other.LocationOf(i).Group]++
			}
		}
	}
	fewest := -1
	s.DataGroups(func(g *catalog.DataGroup) {
		if n := s.PartitionCount(g.ID) + pending[g.ID]; g.Ready && (fewest < 0 || n < fewest) {
			fewest, t.Location.Group = n, g.ID
		}
	})
	if t.Config.Spreads() {
		t.Spread = spread(s, []uint32{cmp.Or(t.Location.Group, catalog.FirstDataGroup)}, t.Partitions)
	}
	if p.pending == nil {
		p.pending = make(map[*kernel.Topic]struct{})
	}
	p.pending[t] = struct{}{}
}

// spread returns a copy of groups, a kernel.Topic.Spread, extended to count partitions. Each new
// one goes to the ready data group with the fewest partitions of this topic, and then of all topics.
func spread(s *catalog.State, groups []uint32, count int32) []uint32 {
	own, total := make(map[uint32]int), make(map[uint32]int)
	for _, id := range groups {
		own[id]++
	}
	s.DataGroups(func(g *catalog.DataGroup) {
		if g.Ready || own[g.ID] > 0 {
			total[g.ID] = s.PartitionCount(g.ID)
		}
	})
	ready := slices.Sorted(maps.Keys(total))
	groups = slices.Clone(groups)
	for len(groups) < int(count) {
		id := slices.MinFunc(ready, func(a, b uint32) int { return cmp.Or(own[a]-own[b], total[a]-total[b]) })
		own[id]++
		groups = append(groups, id)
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

// locate sets the location of a new topic.
func (ch *change) locate(t *kernel.Topic) error {
	switch q := t.Queue; {
	case t.Kind != kernel.Plain:
		t.Location = ch.tenant.Home()
		return nil
	case t.Config.Spreads():
		ch.s.placer.place(ch.state, t)
		return nil
	case q != nil && q.Exclusive:
		t.Location.Process = q.Owner.Process()
		return nil
	case q != nil && !q.Durable && ch.s.cfg.Standalone():
		t.Location.Process = ch.s.cfg.Controller.Process()
		return nil
	}
	id, err := ch.requestedGroup(t)
	t.Location.Group = id
	if id == 0 && err == nil {
		ch.s.placer.place(ch.state, t)
	}
	return err
}

// requestedGroup returns the data group that a topic's argument or policy names, or 0. A policy
// that names an unusable group is ignored, so that it cannot stop all declares.
func (ch *change) requestedGroup(t *kernel.Topic) (uint32, error) {
	usable := func(v any) uint32 {
		id, _ := v.(int64)
		if g, ok := ch.state.DataGroup(uint32(id)); ok && g.Ready && int64(g.ID) == id {
			return g.ID
		}
		return 0
	}
	kind := kernel.Classic
	if t.Queue != nil {
		kind = t.Queue.Type
		if a := queuesettings.Find(t.Queue.Arguments, queuesettings.DataGroup); a != nil {
			if id := usable(a.Value); id != 0 {
				return id, nil
			}
			return 0, kernel.Errorf(kernel.CodePrecondition, "queue", t.Name,
				"invalid arg '%s' for queue '%s' in vhost '%s': %s is not the ID of a ready data group", a.Name, t.Name, t.Tenant, describe(a))
		}
	}
	v, _ := policy.Value(ch.tenant.Policies().Queue(t.Name, kind).Policy, queuesettings.DataGroup)
	return usable(v), nil
}
