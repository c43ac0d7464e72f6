package status

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/messagestate"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// ShareGroup is a share group in listings.
type ShareGroup struct {
	Address kernel.ShareGroupAddress
	Spec    *catalog.ShareGroup
	Topic   *kernel.Topic
	// Name is a queue's name, or the share address of another group.
	Name string
	// Stats is set by MeasureShareGroups. It is nil if the leader of any partition did not answer.
	Stats *statuspb.ShareGroup
}

func newGroup(spec *catalog.ShareGroup, topic *kernel.Topic) ShareGroup {
	return ShareGroup{Address: spec.Address, Spec: spec, Topic: topic, Name: metacache.QueueName(spec.Address)}
}

// Queue returns the group's declaration as a queue, or nil if it has none.
func (g *ShareGroup) Queue() *kernel.Queue {
	if g.Address.IsOwn() {
		return g.Topic.Queue
	}
	return g.Spec.Queue
}

// Count returns one of the group's counts, or 0 without Stats.
func (g *ShareGroup) Count(c statuspb.Counter) int64 { return g.Stats.GetMeasure().Count(c) }

// Messages returns the number of a measured share group's messages in each state, or zeros if it has no Stats. Ready
// includes those behind open transactions, and scheduled messages are not counted.
func (g *ShareGroup) Messages() messagestate.Counts {
	unacked := g.Count(statuspb.Unacked)
	deadLetters := min(g.Stats.GetDeadLetters(), unacked)
	return messagestate.Counts{
		Ready:       g.Count(statuspb.Ready),
		Held:        unacked - deadLetters,
		Delayed:     g.Count(statuspb.Delayed),
		DeadLetters: deadLetters,
	}
}

// ShareGroups lists the share groups that want accepts, by tenant, topic and group.
func (s *Service) ShareGroups(want func(kernel.ShareGroupAddress) bool) []ShareGroup {
	list := s.groups(want)
	slices.SortFunc(list, func(x, y ShareGroup) int {
		a, b := &x.Address, &y.Address
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Topic, b.Topic),
			cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Group, b.Group))
	})
	return list
}

// Queues lists the share groups of some tenants by tenant and name, except those of routes.
func (s *Service) Queues(tenants ...string) []ShareGroup {
	want := map[string]bool{}
	for _, t := range tenants {
		want[t] = true
	}
	list := s.groups(func(a kernel.ShareGroupAddress) bool { return want[a.Tenant] && !a.IsPrivate() })
	slices.SortFunc(list, func(x, y ShareGroup) int {
		return cmp.Or(cmp.Compare(x.Address.Tenant, y.Address.Tenant), cmp.Compare(x.Name, y.Name))
	})
	return list
}

func (s *Service) groups(want func(kernel.ShareGroupAddress) bool) (list []ShareGroup) {
	state := s.cfg.View.State()
	state.ShareGroups(func(g *catalog.ShareGroup) {
		if !want(g.Address) {
			return
		}
		if topic, ok := state.TopicByID(g.Topic); ok {
			list = append(list, newGroup(g, topic))
		}
	})
	return list
}

// ShareGroup returns the share group at an address.
func (s *Service) ShareGroup(addr kernel.ShareGroupAddress) (ShareGroup, bool) {
	topic, g := metacache.Lookup(s.cfg.View.State(), addr)
	if g == nil {
		return ShareGroup{}, false
	}
	return newGroup(g, topic), true
}

// Queue returns the share group of a queue name or share address.
func (s *Service) Queue(tenant, name string) (ShareGroup, bool) {
	if !kernel.IsShare(name) {
		return s.ShareGroup(kernel.QueueAddress(tenant, name))
	}
	addr, _, err := kernel.ParseShare(tenant, name)
	if err != nil {
		return ShareGroup{}, false
	}
	addr, _ = metacache.ExistingGroup(s.cfg.View.State(), addr, nil)
	return s.ShareGroup(addr)
}

// ShareGroupsOfTopic lists the share groups that read the topics of a name, of any kind.
func (s *Service) ShareGroupsOfTopic(tenant, name string) []ShareGroup {
	var list []ShareGroup
	for _, kind := range []kernel.TopicKind{kernel.Plain, kernel.Linked, kernel.Filter} {
		topic, ok := s.Topic(tenant, kind, name)
		if !ok {
			continue
		}
		s.cfg.View.State().ShareGroupsOf(topic.ID, func(g *catalog.ShareGroup) {
			list = append(list, newGroup(g, topic.Topic))
		})
	}

	slices.SortFunc(list, func(x, y ShareGroup) int {
		return cmp.Or(cmp.Compare(x.Address.Kind, y.Address.Kind), cmp.Compare(x.Address.Group, y.Address.Group))
	})
	return list
}

// shareGroupPart is the part of a share group that one data group runs.
type shareGroupPart struct {
	group    *ShareGroup
	location kernel.Location
	stats    *statuspb.ShareGroup // nil if the leader did not answer
}

// MeasureShareGroups sets the Stats of groups, asking their leaders in parallel. detail may be nil.
func (s *Service) MeasureShareGroups(ctx context.Context, groups []ShareGroup, detail *statuspb.Detail) {
	acrossSplits(s, groups, func(g *ShareGroup) **kernel.Topic {
		return &g.Topic
	}, func() { s.measureShareGroups(ctx, groups, detail) })
}

func (s *Service) measureShareGroups(ctx context.Context, groups []ShareGroup, detail *statuspb.Detail) {
	parts := make([]shareGroupPart, 0, len(groups))
	for i := range groups {
		for _, loc := range groups[i].Topic.Locations() {
			parts = append(parts, shareGroupPart{group: &groups[i], location: loc})
		}
	}

	askLeaders(parts, func(p *shareGroupPart) kernel.Location {
		return p.location
	}, func(loc kernel.Location, parts []*shareGroupPart) bool {
		req := &statuspb.ShareGroupsRequest{Detail: detail, Groups: make([]*datagrouppb.ShareGroup, len(parts))}
		for i, p := range parts {
			req.Groups[i] = &datagrouppb.ShareGroup{Topic: p.group.Topic.ID[:], Group: []byte(p.group.Address.Group)}
		}

		resp, err := call(ctx, s, loc, req, s.leaderAt(loc).ShareGroups)
		if err != nil || len(resp.Groups) != len(parts) {
			return false
		}

		for i, p := range parts {
			p.stats = resp.Groups[i]
		}
		return true
	})

	for _, p := range parts {
		switch g := p.group; {
		case p.location == g.Topic.Location || p.stats == nil:
			g.Stats = p.stats
		case g.Stats != nil:
			addShareGroup(g.Stats, p.stats, int(detail.GetConsumers()))
		}
	}
}
