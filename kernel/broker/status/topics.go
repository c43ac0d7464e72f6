package status

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// Topic is a topic in listings.
type Topic struct {
	*kernel.Topic
	Groups int // share groups
	// Stats is set by MeasureTopics. It is nil if the leader of any partition did not answer.
	Stats *statuspb.Topic
}

// Length returns the number of offsets in the topic's partitions that retention has not removed, or 0 without Stats.
func (t *Topic) Length() (n int64) {
	for _, b := range t.Stats.GetPartitions() {
		n += b.End - b.Start - b.Removed
	}
	return n
}

// Topics lists the topics that want accepts, by tenant and name.
func (s *Service) Topics(want func(*kernel.Topic) bool) (list []Topic) {
	state := s.cfg.View.State()
	state.Topics(func(t *kernel.Topic) {
		if want(t) {
			list = append(list, Topic{Topic: t, Groups: state.ShareGroupCount(t.ID)})
		}
	})
	slices.SortFunc(list, func(x, y Topic) int {
		return cmp.Or(cmp.Compare(x.Tenant, y.Tenant), cmp.Compare(x.Name, y.Name), cmp.Compare(x.Kind, y.Kind))
	})
	return list
}

// Topic returns a topic.
func (s *Service) Topic(tenant string, kind kernel.TopicKind, name string) (Topic, bool) {
	state := s.cfg.View.State()
	t, ok := state.Topic(tenant, kind, name)
	if !ok {
		return Topic{}, false
	}
	return Topic{Topic: t, Groups: state.ShareGroupCount(t.ID)}, true
}

// topicPart is the part of a topic that one location stores.
type topicPart struct {
	topic    *Topic
	location kernel.Location
	stats    *statuspb.Topic // nil if the leader did not answer
}

// MeasureTopics sets the Stats of topics, asking their leaders in parallel.
func (s *Service) MeasureTopics(ctx context.Context, topics []Topic) {
	acrossSplits(s, topics, func(t *Topic) **kernel.Topic { return &t.Topic }, func() { s.measureTopics(ctx, topics) })
}

func (s *Service) measureTopics(ctx context.Context, topics []Topic) {
	parts := make([]topicPart, 0, len(topics))
	for i := range topics {
		for _, loc := range topics[i].Locations() {
			parts = append(parts, topicPart{topic: &topics[i], location: loc})
		}
	}

	askLeaders(parts, func(p *topicPart) kernel.Location {
		return p.location
	}, func(loc kernel.Location, parts []*topicPart) bool {
		req := &statuspb.TopicsRequest{Ids: make([][]byte, len(parts))}
		for i, p := range parts {
			req.Ids[i] = p.topic.ID[:]
		}

		resp, err := call(ctx, s, loc, req, s.leaderAt(loc).Topics)
		if err != nil || len(resp.Topics) != len(parts) {
			return false
		}

		for i, p := range parts {
			p.stats = resp.Topics[i]
		}
		return true
	})

	for i := range parts {
		parts[i].addToTopic()
	}
}

// addToTopic adds the part's figures to its topic's Stats. It must be called in the order of
// kernel.Topic.Locations.
func (p *topicPart) addToTopic() {
	t := p.topic
	if p.location == t.Location || p.stats == nil {
		t.Stats = p.stats
		return
	}
	if t.Stats == nil {
		return
	}

	t.Stats.Measure = addMeasures(t.Stats.Measure, p.stats.Measure)
	t.Stats.Space = addSpaces(t.Stats.Space, p.stats.Space)
	// The leaders report different numbers of partitions while some are being added.
	for i := range min(len(t.Stats.Partitions), len(p.stats.Partitions)) {
		if t.LocationOf(int32(i)) == p.location {
			t.Stats.Partitions[i] = p.stats.Partitions[i]
		}
	}
	t.Stats.Transaction = olderTransaction(t.Stats.Transaction, p.stats.Transaction)
}

// Backlog measures the records of a partition from an offset on. It may read from disk.
func (s *Service) Backlog(ctx context.Context, t *kernel.Topic, partition int32, offset int64) (*statuspb.BacklogSize, error) {
	loc := t.LocationOf(partition)
	return call(ctx, s, loc, &statuspb.BacklogRequest{
		Topic:     t.ID[:],
		Partition: partition,
		Offset:    offset,
	}, s.leaderAt(loc).Backlog)
}
