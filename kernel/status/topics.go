package status

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/status/statuspb"
)

// Topic is a topic in listings.
type Topic struct {
	*kernel.Topic
	Groups int // share groups
	// Stats is set by MeasureTopics. It is nil if the leader did not answer.
	Stats *statuspb.Topic
}

// Length returns the number of offsets in the topic's partitions, or 0 without Stats.
func (t *Topic) Length() (n int64) {
	for _, b := range t.Stats.GetPartitions() {
		n += b.End - b.Start
	}
	return n
}

// Topics lists the topics that want accepts, by tenant and name.
func (s *Service) Topics(want func(*kernel.Topic) bool) (list []Topic) {
	state := s.cfg.View.State()
	state.Topics(func(t *kernel.Topic) {
		if want(t) && !kernel.IsReply(t.Name) {
			list = append(list, Topic{Topic: t, Groups: state.GroupCount(t.ID)})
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
	if !ok || kernel.IsReply(name) {
		return Topic{}, false
	}
	return Topic{Topic: t, Groups: state.GroupCount(t.ID)}, true
}

// MeasureTopics sets the Stats of topics, asking their leaders in parallel.
func (s *Service) MeasureTopics(ctx context.Context, topics []Topic) {
	askLeaders(topics, func(t *Topic) kernel.Location { return t.Location }, func(loc kernel.Location, topics []*Topic) bool {
		req := &statuspb.TopicsRequest{Ids: make([][]byte, len(topics))}
		for i, t := range topics {
			req.Ids[i], t.Stats = t.ID[:], nil
		}
		resp, err := call(ctx, s, loc, req, s.leaderAt(loc).Topics)
		if err != nil || len(resp.Topics) != len(topics) {
			return false
		}
		for i, t := range topics {
			t.Stats = resp.Topics[i]
		}
		return true
	})
}

// Backlog measures the records of a partition from an offset on. It may read from disk.
func (s *Service) Backlog(ctx context.Context, t *kernel.Topic, partition int32, offset int64) (*statuspb.BacklogSize, error) {
	return call(ctx, s, t.Location, &statuspb.BacklogRequest{Topic: t.ID[:], Partition: partition, Offset: offset}, s.leaderAt(t.Location).Backlog)
}
