package leader

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// service implements datagrouppb.GroupServer, which documents its methods.
type service struct{ l *Leader }

var _ datagrouppb.GroupServer = service{}

// empty returns the response of an operation that has no result.
func empty(err error) (*kernelpb.Empty, error) { return &kernelpb.Empty{}, err }

// group looks up the share group that a request names.
func (s service) group(ctx context.Context, ref *datagrouppb.ShareGroup) (*shareGroup, error) {
	g, err := s.l.lookUpGroup(ctx, kernelpb.TopicID(ref.GetTopic()), string(ref.GetGroup()), ref.GetRevision())
	if err != nil {
		return nil, err
	}
	if ref.Created != 0 && ref.Created != g.created {
		return nil, noQueue(g.addr)
	}
	return g, s.l.checkPartitions(g, ref.Partitions)
}

func (s service) Sync(ctx context.Context, req *datagrouppb.SyncRequest) (*kernelpb.Empty, error) {
	l := s.l
	topics := make([]kernel.TopicID, len(req.Topics))
	for i, id := range req.Topics {
		topics[i] = kernelpb.TopicID(id)
	}

	if err := l.sync(ctx, req.Revision, topics...); err != nil || len(topics) > 0 {
		return empty(err)
	}

	l.mu.Lock()
	passed := l.passed
	for _, comparisons := range []map[kernel.TopicID]*comparison{l.pending, l.running} {
		for id := range comparisons {
			topics = append(topics, id)
		}
	}
	l.mu.Unlock()

	if err := l.await(ctx, passed, "changes to its topics"); err != nil {
		return nil, err
	}
	return empty(l.sync(ctx, 0, topics...))
}

func (s service) Count(ctx context.Context, req *datagrouppb.CountRequest) (*datagrouppb.Counts, error) {
	l := s.l
	g, err := s.group(ctx, req.Group)
	if err == nil {
		err = l.lockOpen(ctx, g)
	}
	if err != nil {
		return nil, err
	}
	if req.Touch {
		l.touch(g)
	}
	g.scheduledMark += uint64(req.GetScheduled())
	mark := g.scheduledMark
	l.mu.Unlock()

	if req.Scheduled != nil {
		return &datagrouppb.Counts{ScheduledMark: mark}, l.store.Ready()
	}
	return l.count(g), l.store.Ready()
}

func (s service) CountConsumers(
	ctx context.Context,
	req *datagrouppb.CountConsumersRequest,
) (*datagrouppb.CountConsumersResponse, error) {
	res := &datagrouppb.CountConsumersResponse{Consumers: make([]int32, len(req.Groups))}
	for i, ref := range req.Groups {
		if info, ok := s.l.store.ShareGroupByName(kernelpb.TopicID(ref.Topic), string(ref.Group)); ok {
			res.Consumers[i] = int32(s.l.store.Stats(info.ID).Consumers)
		}
	}
	return res, nil
}

func (s service) Close(ctx context.Context, req *datagrouppb.CloseRequest) (*datagrouppb.CloseResponse, error) {
	l := s.l
	if len(req.Group.GetGroup()) == 0 {
		topic := kernelpb.TopicID(req.Group.GetTopic())
		if err := l.Sync(ctx, topic, req.Group.GetRevision()); err != nil {
			return nil, err
		}
		for _, info := range l.store.ShareGroupsOf(topic) {
			l.flushDeadLetters(info.ID, info.Spec.Address)
		}
		return &datagrouppb.CloseResponse{Counts: &datagrouppb.Counts{}}, l.store.Ready()
	}

	g, err := s.group(ctx, req.Group)
	if err != nil {
		return nil, err
	}

	res := &datagrouppb.CloseResponse{}
	if !req.IfUnused && !req.IfEmpty && req.MaxMessages == nil {
		res.Counts = l.count(g)
	} else if res, err = l.closeIf(ctx, g, req); err != nil || res.InUse || res.NotEmpty {
		return res, err
	}
	l.flushDeadLetters(g.id, g.addr)
	return res, l.store.Ready()
}

func (s service) DeleteIdle(ctx context.Context, ref *datagrouppb.ShareGroup) (*kernelpb.Empty, error) {
	g, err := s.group(ctx, ref)
	if kernel.CodeOf(err) == kernel.CodeNotFound {
		return empty(nil)
	}
	if err != nil {
		return nil, err
	}
	s.l.mu.Lock()
	g.joined = true
	s.l.mu.Unlock()
	return empty(s.l.deleteIfIdle(ctx, g))
}

func (s service) Purge(ctx context.Context, req *datagrouppb.PurgeRequest) (*datagrouppb.PurgeResponse, error) {
	g, err := s.group(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	topic, _ := s.l.store.Topic(g.topic)
	below := make(map[store.PartitionID]int64)
	for _, p := range topic.Partitions {
		below[p.ID] = req.Below[p.Index]
	}

	most := int64(math.MaxInt64)
	if req.MaxMessages != nil {
		most = *req.MaxMessages
	}
	n, err := s.l.store.PurgeBelow(ctx, g.id, below, most)
	if err == error(store.ErrOverLimit) {
		return &datagrouppb.PurgeResponse{OverLimit: true}, nil
	}
	s.l.host.cfg.Discards.Add(kernel.DiscardPurged, n, g.addr.DiscardSource())
	return &datagrouppb.PurgeResponse{Purged: n}, err
}

func (s service) Rewind(ctx context.Context, req *datagrouppb.RewindRequest) (*datagrouppb.RewindResponse, error) {
	l := s.l
	g, err := s.group(ctx, req.Group)
	if err == nil {
		err = l.lockOpen(ctx, g)
	}
	if err != nil {
		return nil, err
	}

	consumers := g.active + g.joining
	defer l.beginClosingAndUnlock(g)() // no consumer joins between the check and the rewind

	switch {
	case req.IfUnused && consumers > 0:
		return nil, kernel.Errorf(kernel.CodePrecondition, "group", g.addr.Group, "share group '%s' has %d consumers",
			g.addr, consumers)
	case req.To == nil:
		return rewound(l.store.RewindPartitions(ctx, g.id, req.Offsets))
	case req.KeepUnsettled:
		if err := l.SyncAcks(ctx); err != nil { // a message that was just acknowledged is no reason to refuse
			return nil, err
		}
	}

	plan, err := l.store.PlanRewind(g.id, req.To.Kernel())
	if err != nil {
		return nil, err
	}

	res := &datagrouppb.RewindResponse{WouldDiscard: plan.Discards, FirstUnsettled: plan.FirstUnsettled, WouldRestore: plan.Restores}
	if isRefused := req.KeepUnsettled && plan.Discards > 0; !req.DryRun && !isRefused {
		res, err = rewound(l.store.ApplyRewind(ctx, plan))
	}
	res.Evicted = plan.Evictions
	res.IsEvictedBound = plan.IsEvictionsBound
	return res, err
}

func rewound(res kernel.Rewound, err error) (*datagrouppb.RewindResponse, error) {
	return &datagrouppb.RewindResponse{Restored: res.Restored, Discarded: res.Discarded}, err
}

func (s service) Progress(ctx context.Context, ref *datagrouppb.ShareGroup) (*datagrouppb.ProgressResponse, error) {
	g, err := s.group(ctx, ref)
	if err != nil {
		return nil, err
	}
	list, err := s.l.store.Progress(g.id)
	res := &datagrouppb.ProgressResponse{}
	for _, p := range list {
		res.Partitions = append(res.Partitions, &datagrouppb.Progress{
			Partition:  p.Partition,
			Start:      p.Start,
			End:        p.End,
			Floor:      p.Floor,
			Unsettled:  p.Unsettled,
			WaitingEnd: p.WaitingEnd,
		})
	}
	return res, err
}

func (s service) States(ctx context.Context, req *datagrouppb.RecordsRequest) (*datagrouppb.StatesResponse, error) {
	res := &datagrouppb.StatesResponse{}
	g, err := s.group(ctx, req.Group)
	if err != nil || s.l.queueType(g) == kernel.Stream {
		return res, err
	}
	for _, state := range s.l.store.States(g.id, req.Partition, req.Offsets) {
		res.States = append(res.States, string(state))
	}
	return res, nil
}

func (s service) Available(ctx context.Context, req *datagrouppb.RecordsRequest) (*datagrouppb.AvailableResponse, error) {
	g, err := s.group(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	available, err := s.l.store.Available(g.id, recordIDs(req), req.OnlyKept)
	return &datagrouppb.AvailableResponse{Available: available}, err
}

func (s service) Withdraw(ctx context.Context, req *datagrouppb.RecordsRequest) (*kernelpb.Empty, error) {
	g, err := s.group(ctx, req.Group)
	if err != nil {
		return nil, err
	}
	return empty(s.l.store.Withdraw(ctx, g.id, recordIDs(req)))
}

func (s service) EndDelays(ctx context.Context, ref *datagrouppb.ShareGroup) (*datagrouppb.EndDelaysResponse, error) {
	g, err := s.group(ctx, ref)
	if err != nil {
		return nil, err
	}
	n, err := s.l.store.EndDelays(ctx, g.id)
	return &datagrouppb.EndDelaysResponse{Ended: n}, err
}

func recordIDs(req *datagrouppb.RecordsRequest) []kernel.RecordID {
	ids := make([]kernel.RecordID, len(req.Offsets))
	for i, offset := range req.Offsets {
		ids[i] = kernel.RecordID{Partition: req.Partition, Offset: offset}
	}
	return ids
}

func (s service) DeleteRecords(
	ctx context.Context,
	req *datagrouppb.DeleteRecordsRequest,
) (*datagrouppb.DeleteRecordsResponse, error) {
	p, err := s.l.openPartition(ctx, datagroup.PartitionOf(req.Partition), req.Revision)
	if err != nil {
		return nil, err
	}
	start, err := s.l.store.DeleteRecords(ctx, p.ID(), req.Offset)
	return &datagrouppb.DeleteRecordsResponse{Start: start}, err
}

func (s service) Copy(ctx context.Context, req *datagrouppb.CopyRequest) (*datagrouppb.CopyResponse, error) {
	p, err := s.l.openPartition(ctx, datagroup.PartitionOf(req.Partition), req.Revision)
	if err != nil {
		return nil, err
	}

	if p.topic.Migrating() {
		err = s.l.store.Copy(ctx, s.l.term, p.Partition, &store.Copy{
			From:    req.From,
			To:      req.To,
			Batches: req.Batches,
			Start:   req.Start,
			Epoch:   req.Epoch,
		})
	} else if req.To > req.From {
		err = kernel.Errorf(kernel.CodePrecondition, "topic", p.topic.Name, "the topic is not being migrated")
	}

	at := s.l.store.CopyPosition(p.Partition)
	return &datagrouppb.CopyResponse{Start: at.Start, End: at.End, Copied: at.Copied, Epoch: at.Epoch}, err
}

func (s service) CheckCapacity(ctx context.Context, req *datagrouppb.CheckCapacityRequest) (*kernelpb.Empty, error) {
	var partitions []datagroup.Partition
	var topics []kernel.TopicID
	for _, p := range req.Partitions {
		partitions, topics = append(partitions, datagroup.PartitionOf(p)), append(topics, kernelpb.TopicID(p.Topic))
	}
	if err := s.l.sync(ctx, req.Revision, topics...); err != nil {
		return nil, err
	}
	record := req.Record.Kernel()
	return empty(s.l.store.Full(s.l.lookUp(partitions).set, &record, req.Retried))
}

func (s service) MatchInbox(ctx context.Context, req *datagrouppb.MatchInboxRequest) (*datagrouppb.MatchInboxResponse, error) {
	names, err := datagroup.DecodeNames(req.Names)
	if err != nil {
		return nil, err
	}

	topic := kernelpb.TopicID(req.Topic)
	if err := s.l.sync(ctx, req.Revision, topic); err != nil {
		return nil, err
	}
	if t, ok := s.l.host.cfg.View.State().TopicByID(topic); ok && len(t.Copies) > int(req.Copies) {
		return &datagrouppb.MatchInboxResponse{Matched: true}, nil // the session may have left in a split
	}

	matched, err := s.l.MatchInbox(ctx, topic, names)
	if err != nil {
		return nil, err
	}
	return &datagrouppb.MatchInboxResponse{Matched: matched}, nil
}

func (s service) Offsets(ctx context.Context, req *datagrouppb.OffsetsRequest) (*datagrouppb.OffsetsResponse, error) {
	res := &datagrouppb.OffsetsResponse{Epoch: int32(s.l.term)}
	for _, q := range req.Queries {
		a := &datagrouppb.OffsetsResponse_Answer{Offset: -1, Timestamp: -1}
		p, err := s.l.openPartition(ctx, datagroup.PartitionOf(q.Partition), req.Revision)
		if kernel.UnavailableOrUnknown(err) {
			return nil, err
		}
		if err == nil {
			a.Offset, a.Timestamp, err = p.resolve(q)
		}
		a.Error, res.Answers = kernelpb.NewError(err), append(res.Answers, a)
	}
	return res, nil
}

func (s service) Read(ctx context.Context, req *datagrouppb.ReadRequest) (*datagrouppb.ReadResponse, error) {
	return datagroup.ServeRead(ctx, s.l, req), s.l.store.Ready()
}

func (s service) Await(ctx context.Context, req *datagrouppb.ReadRequest) (*kernelpb.Empty, error) {
	datagroup.ServeAwait(ctx, s.l, req)
	return empty(s.l.store.Ready())
}
