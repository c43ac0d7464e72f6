package quota

import (
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/delivery/quota/quotapb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// A measurement is reused for restPerTopic times the number of topics, up to maxRest, so that measuring very many
// topics takes only a small part of a CPU.
const (
	restPerTopic = 10 * time.Microsecond
	maxRest      = 5 * time.Second
)

// gauge holds the last measurement of the groups that this node leads.
type gauge struct {
	mu      sync.Mutex
	last    *quotapb.Measurement // immutable
	expires time.Time
	trimmed bool // trimHistory has already acted on this measurement

	// topics lists the topics of the tenants with a storage quota, as of state.
	state      *catalog.State
	topics     map[string]map[kernel.Location][]kernel.TopicID
	topicCount int
}

// leaders returns the groups that this node leads, including its in-memory group.
func (s *Service) leaders() (list []*leader.Leader) {
	add := func(loc kernel.Location) {
		if l, ok := s.cfg.Host.Leader(loc); ok {
			list = append(list, l)
		}
	}
	s.cfg.View.State().DataGroups(func(g *catalog.DataGroup) { add(kernel.Location{Group: g.ID}) })
	add(kernel.Location{Process: s.cfg.Controller.Process()})
	return list
}

// listTopics brings g.topics up to date. The caller holds mu.
func (g *gauge) listTopics(state *catalog.State) {
	if state == g.state {
		return
	}

	g.state = state
	g.topicCount = 0
	g.topics = make(map[string]map[kernel.Location][]kernel.TopicID)
	state.Tenants(func(t *kernel.Tenant) {
		if _, ok := t.Quotas.Limit(kernel.QuotaStoredBytes); !ok {
			return
		}
		topics := make(map[kernel.Location][]kernel.TopicID)
		state.TopicsOf(t.Name, func(topic *kernel.Topic) {
			g.topicCount++
			for _, loc := range topic.Locations() {
				topics[loc] = append(topics[loc], topic.ID)
			}
		})
		g.topics[t.Name] = topics
	})
}

// measure returns what the tenants with a storage quota store in the groups that this node leads.
func (s *Service) measure() *quotapb.Measurement {
	g := &s.gauge
	g.mu.Lock()
	defer g.mu.Unlock()

	if time.Now().Before(g.expires) {
		return &quotapb.Measurement{Groups: g.last.Groups, Reused: true}
	}
	g.listTopics(s.cfg.View.State())
	g.last = &quotapb.Measurement{}
	g.trimmed = false

	for _, l := range s.leaders() {
		if group, ok := s.measureGroup(l); ok {
			g.last.Groups = append(g.last.Groups, group)
		}
	}

	if rest := time.Duration(g.topicCount) * restPerTopic; rest > minPollPause {
		g.expires = time.Now().Add(min(rest, maxRest))
	}
	return g.last
}

// measureGroup measures one group. ok is false if the term has ended. The caller holds gauge.mu.
func (s *Service) measureGroup(l *leader.Leader) (group *quotapb.GroupBytes, ok bool) {
	loc := l.Location()
	var tenants []string
	var sets [][]kernel.TopicID
	for name, topics := range s.gauge.topics {
		tenants = append(tenants, name)
		sets = append(sets, topics[loc])
	}

	sizes, ok := l.Store().StoredBytes(sets)
	group = &quotapb.GroupBytes{Group: loc.Group}
	for i, stored := range sizes {
		if t, ok := s.cfg.View.Tenant(tenants[i]); ok && t.Home() == loc {
			stored.Kept += s.cfg.Retained.Bytes(t) + s.cfg.OffsetBytes(tenants[i])
		}
		if stored.Kept+stored.History > 0 {
			group.Tenants = append(group.Tenants, &quotapb.TenantBytes{
				Tenant:  []byte(tenants[i]),
				Kept:    stored.Kept,
				History: stored.History,
			})
		}
	}
	return group, ok && l.Context().Err() == nil
}

// trimHistory trims default replay history in the groups that this node leads. parts maps each tenant to the fraction
// of its history to remove. trimHistory acts at most once per measurement.
func (s *Service) trimHistory(parts map[string]float64) {
	g := &s.gauge
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(parts) == 0 || g.trimmed {
		return
	}
	g.trimmed = true
	for _, l := range s.leaders() {
		for tenant, part := range parts {
			l.Store().TrimHistory(g.topics[tenant][l.Location()], part)
		}
	}
}

// ledBytes returns what a tenant kept in the groups that this node led at the last measurement.
func (g *gauge) ledBytes(tenant string) (kept int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, group := range g.last.GetGroups() {
		for _, t := range group.Tenants {
			if string(t.Tenant) == tenant {
				kept += t.Kept
			}
		}
	}
	return kept
}
