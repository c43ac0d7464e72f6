package status

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/rules/messagestate"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// leaderServer implements statuspb.LeaderServer for one term of a data group.
type leaderServer struct {
	s *Service
	l *leader.Leader

	queues  series[store.ShareGroupID]
	topics  series[kernel.TopicID]
	history queueHistory
	sampled atomic.Pointer[statuspb.GroupTotals] // nil before the first sample
	waits   atomic.Pointer[waits]                // nil before the first sample
}

// creationWait bounds how long a query waits for share groups that are declared and not stored yet.
const creationWait = 500 * time.Millisecond

// ShareGroups implements statuspb.LeaderServer. An unknown share group is reported as empty.
func (s *leaderServer) ShareGroups(ctx context.Context, req *statuspb.ShareGroupsRequest) (*statuspb.ShareGroupList, error) {
	ctx, cancel := context.WithTimeout(ctx, creationWait)
	defer cancel()

	state, now := s.s.cfg.View.State(), time.Now()
	out := &statuspb.ShareGroupList{Groups: make([]*statuspb.ShareGroup, len(req.Groups))}
	for i, key := range req.Groups {
		out.Groups[i] = &statuspb.ShareGroup{}
		topic, ok := state.TopicByID(kernelpb.TopicID(key.Topic))
		if !ok {
			continue
		}
		addr := kernel.ShareGroupAddress{Tenant: topic.Tenant, Kind: topic.Kind, Group: string(key.Group), Topic: topic.Name}
		g, ok := s.l.Store().ShareGroupByName(topic.ID, addr.Group)
		if !ok && s.l.Sync(ctx, topic.ID, state.Revision()) == nil { // a declaration does not wait for the leader
			g, ok = s.l.Store().ShareGroupByName(topic.ID, addr.Group)
		}
		if ok {
			s.describe(out.Groups[i], g.ID, addr, topic, req.Detail, now)
		}
	}

	return out, s.checkTerm()
}

// checkTerm fails once the term has ended, because the store of a follower counts no consumers.
func (s *leaderServer) checkTerm() error {
	if s.l.Context().Err() != nil {
		return rpc.ErrNotLeader
	}
	return nil
}

func (s *leaderServer) describe(
	g *statuspb.ShareGroup,
	id store.ShareGroupID,
	addr kernel.ShareGroupAddress,
	topic *kernel.Topic,
	detail *statuspb.Detail,
	now time.Time,
) {
	store := s.l.Store()
	current, consumers := s.counts(id, addr, topic)
	if addr.IsPrivate() { // no listing shows the rates of a route
		g.Measure = current.measure()
	} else {
		g.Measure = s.queues.measure(id, now, current)
	}

	limits, _ := store.Limits(id)
	g.ConsumerCount, g.DeliveryLimit = int32(consumers), int64(limits.DeliveryLimit)
	g.Transaction = s.oldestTransaction(topic.ID)
	g.Blocked = store.Losses().Blocks(id)
	obstacles := store.Obstacles(id)
	g.Full = obstacles.Full
	g.DeadLetters = obstacles.DeadLetters
	if tag, ok := store.ActiveTag(id); ok {
		g.ActiveTag = []byte(tag)
	}
	if name, ok := addr.Route(); ok {
		r := s.s.cfg.Route(addr.Tenant, name, s.l.Location()) // zero until the route runs
		g.Route = &statuspb.Route{
			Routed:        r.Routed,
			Rejected:      r.Rejected,
			Blocked:       kernelpb.NewError(r.Blocked),
			LastRejection: kernelpb.NewError(r.LastRejection),
			Stuck:         r.Stuck,
			RejectedSince: r.RejectedSince,
			Skipped:       r.Skipped,
		}
	}

	if detail.GetBacklog() && current[statuspb.Ready]+current[statuspb.Unacked]+current[statuspb.Delayed] > 0 {
		b := store.Backlog(id)
		g.Backlog = &statuspb.BacklogSize{Bytes: b.Bytes, Oldest: b.Oldest}
	}
	if detail.GetBacklog() {
		g.Space = s.space(topic)
	}
	if detail.GetHistory() {
		g.History = s.history.points(id, now, newQueueCounts(&current))
	}
	if detail.GetProgress() {
		progress, _ := store.Progress(id) // empty if it was deleted meanwhile
		g.Progress = newProgress(progress)
	}

	if limit := int(detail.GetConsumers()); limit > 0 {
		consumers := s.l.Consumers(id)
		for _, m := range consumers[:min(len(consumers), limit)] {
			g.Consumers = append(g.Consumers, &statuspb.ConsumerState{
				Connection: uint64(m.Connection),
				Channel:    int32(m.Channel),
				Tag:        []byte(m.Tag),
				Activity:   uint32(m.Activity),
				Unacked:    int32(m.Unacked),
				Timeout:    m.Timeout.Milliseconds(),
				Replay:     newProgress(m.Replay),
			})
		}
	}
}

func newProgress(progress []store.Progress) (list []*datagrouppb.Progress) {
	for _, p := range progress {
		list = append(list, &datagrouppb.Progress{
			Partition: p.Partition,
			Start:     p.Start,
			End:       p.End,
			Floor:     p.Floor,
			Unsettled: p.Unsettled,
		})
	}
	return list
}

// counts returns the counters of a share group, including those of its replay consumers.
func (s *leaderServer) counts(
	id store.ShareGroupID,
	addr kernel.ShareGroupAddress,
	topic *kernel.Topic,
) (_ counts, consumers int) {
	store := s.l.Store()
	messages, stats := store.Counts(id), store.Stats(id)
	readers, replayed, replaySettled := s.l.ReplayStats(id)
	if addr.IsOwn() && topic.Queue != nil && topic.Queue.Type == kernel.Stream {
		// The group's counts would miss the records that shared subscriptions acked.
		messages = messagestate.Counts{Ready: store.Length(topic.ID), BehindTransaction: messages.BehindTransaction}
	}

	activity := store.Activity(id)
	return counts{
		statuspb.Ready:       messages.ReportedReady(),
		statuspb.Unacked:     messages.ReportedUnacked(),
		statuspb.Delayed:     messages.Delayed,
		statuspb.Published:   int64(store.Published(topic.ID)),
		statuspb.Delivered:   int64(stats.Delivered + replayed),
		statuspb.Settled:     int64(stats.Settled + replaySettled),
		statuspb.Rejected:    int64(activity.Rejected),
		statuspb.Redelivered: int64(activity.Redelivered),
		statuspb.Saturated:   int64(activity.Saturated),
	}, stats.Consumers + readers
}

// bounds returns the bounds of a topic's partitions. A partition that this data group does not store has empty bounds.
func (s *leaderServer) bounds(topic *kernel.Topic) []*statuspb.Bounds {
	list := make([]*statuspb.Bounds, topic.Partitions)
	for i := range list {
		list[i] = &statuspb.Bounds{}
		if p, err := s.l.Store().PartitionOf(topic.ID, int32(i)); err == nil {
			list[i].Start, list[i].End = p.Bounds()
			list[i].CompleteStart = p.CompleteStart()
			list[i].Removed = p.Removed()
		}
	}
	return list
}

func (s *leaderServer) space(topic *kernel.Topic) *statuspb.Space {
	space := s.l.Store().Space(topic)
	return &statuspb.Space{Disk: space.Disk, Bucket: space.Bucket, Oldest: space.Oldest}
}

// Topics implements statuspb.LeaderServer. An unknown topic is reported as empty.
func (s *leaderServer) Topics(_ context.Context, req *statuspb.TopicsRequest) (*statuspb.TopicList, error) {
	state, now := s.s.cfg.View.State(), time.Now()
	out := &statuspb.TopicList{Topics: make([]*statuspb.Topic, len(req.Ids))}
	for i, id := range req.Ids {
		out.Topics[i] = &statuspb.Topic{}
		if topic, ok := state.TopicByID(kernelpb.TopicID(id)); ok {
			out.Topics[i].Partitions = s.bounds(topic)
			out.Topics[i].Space = s.space(topic)
			out.Topics[i].Transaction = s.oldestTransaction(topic.ID)
			if n := s.l.Store().Published(topic.ID); n > 0 { // unused topics take no memory
				out.Topics[i].Measure = s.topics.measure(topic.ID, now, counts{statuspb.Published: int64(n)})
			}
		}
	}
	return out, nil
}

// Backlog implements statuspb.LeaderServer.
func (s *leaderServer) Backlog(_ context.Context, req *statuspb.BacklogRequest) (*statuspb.BacklogSize, error) {
	p, err := s.l.Store().PartitionOf(kernelpb.TopicID(req.Topic), req.Partition)
	if err != nil {
		return nil, err
	}
	b := p.Backlog(req.Offset)
	return &statuspb.BacklogSize{Bytes: b.Bytes, Oldest: b.Oldest}, nil
}

// totals sums the MQTT sessions and the share groups other than routes. It calls each, unless it is
// nil, for those share groups.
func (s *leaderServer) totals(each func(store.ShareGroupInfo)) *statuspb.GroupTotals {
	loc, store, state := s.l.Location(), s.l.Store(), s.s.cfg.View.State()
	sum := &statuspb.GroupTotals{Group: loc.Group, Process: uint32(loc.Process)}
	for _, g := range store.ShareGroups() {
		addr := g.Spec.Address
		if _, isRoute := addr.Route(); isRoute {
			continue
		}

		messages, stats := store.Counts(g.ID), store.Stats(g.ID)
		sum.Ready += messages.ReportedReady()
		sum.Unacked += messages.ReportedUnacked()
		sum.Delayed += messages.Delayed
		if topic, ok := state.TopicByID(g.Spec.Topic); !ok || topic.Location == loc {
			// Count a spread topic only at its first data group, because the others have the same consumers.
			readers, _, _ := s.l.ReplayStats(g.ID)
			sum.Queues++
			sum.Consumers += int64(stats.Consumers + readers)
		}

		if each != nil {
			each(g)
		}
	}

	for _, t := range s.s.cfg.Sessions.GroupTotals(s.l).GetTenants() {
		sum.Ready += t.Ready
		sum.Unacked += t.Unacked
	}
	return sum
}

// sample samples the share groups and topics. historySpans is this leader's share of queueHistorySpans.
func (s *leaderServer) sample(now time.Time, historySpans int) {
	state, replica := s.s.cfg.View.State(), s.l.Store()
	waiting := waits{}
	s.sampled.Store(s.totals(func(g store.ShareGroupInfo) {
		waiting.observeShareGroup(replica, g.ID, g.Spec.Address)
		if topic, ok := state.TopicByID(g.Spec.Topic); ok {
			current, _ := s.counts(g.ID, g.Spec.Address, topic)
			s.queues.record(g.ID, now, current)
			s.history.record(g.ID, now, newQueueCounts(&current))
		}
	}))

	s.observeSessionLogs(waiting)
	waiting.follow(s.lastWaits(), now)
	s.waits.Store(&waiting)

	for _, id := range replica.TopicIDs() {
		if n := replica.Published(id); n > 0 {
			s.topics.record(id, now, counts{statuspb.Published: int64(n)})
		}
	}

	s.history.finishRound(now, historySpans)
	s.queues.prune(now.Add(-sampleEvery))
	s.topics.prune(now.Add(-sampleEvery))
}

// RouteProgress is the progress of a topic route. Counts start at zero with each leader.
type RouteProgress struct {
	Routed   uint64
	Rejected uint64 // unusable records
	// Blocked is why the route is waiting, and LastRejection why the latest unusable record
	// was rejected. Both may be nil.
	Blocked, LastRejection error
	// Stuck is set if it is blocked, and needs an operator.
	Stuck bool
	// RejectedSince is 0, unless the route keeps rejecting records and routes none. It is then the time of the
	// first of those rejections, in Unix milliseconds.
	RejectedSince int64
	// Skipped is nil, unless the route has recently skipped records. It must not be modified.
	Skipped *statuspb.SkippedRecords
}
