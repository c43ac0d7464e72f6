package store

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/tier"
)

// Losses reports the records of a replica that have no intact copy. Their readers wait until an
// operator restores a copy or accepts the loss. It is safe for concurrent use.
type Losses struct {
	rep *Replica

	mu     sync.Mutex // held while a loss is accepted
	marked []uint64   // what is left to do of log.Log.MarkedLost
}

// Losses returns the replica's Losses.
func (rep *Replica) Losses() *Losses { return &rep.losses }

// LostRecords describes the unreadable records of one partition in one object.
type LostRecords struct {
	Object string // its key
	// The other fields are zero if no retained record is affected, or if that is unknown.
	Tenant, Topic string
	Partition     int32
	First, Last   int64 // offsets
	Count         int64 // of the lost offsets among those
}

func (l *Losses) damage() []tier.Damage {
	if l.rep.tier == nil {
		return nil
	}
	return l.rep.tier.Damage()
}

// List returns the lost records that this replica has found. The leader looks for them every hour.
func (l *Losses) List() (list []LostRecords) {
	for _, d := range l.damage() {
		list = append(list, l.describe(d.Key, d.Losses)...)
	}
	return list
}

// describe returns at least one item.
func (l *Losses) describe(key string, losses []log.Loss) (list []LostRecords) {
	for _, loss := range losses {
		p := l.rep.partition(PartitionID(loss.Partition))
		if p == nil {
			continue
		}

		start := p.Log.Start()
		r := LostRecords{Object: key, Partition: p.Index, First: max(loss.Ranges[0].First, start), Last: loss.Ranges[len(loss.Ranges)-1].Last}
		for _, lost := range loss.Ranges {
			r.Count += max(lost.Last+1-max(lost.First, start), 0)
		}

		if name := l.rep.cfg.TopicName; name != nil {
			r.Tenant, r.Topic = name(p.topic.ID)
		}
		if r.Count > 0 {
			list = append(list, r)
		}
	}

	if len(list) == 0 {
		return []LostRecords{{Object: key}}
	}
	return list
}

// Blocks reports whether a share group has lost records ahead of it, at which it waits.
func (l *Losses) Blocks(id ShareGroupID) bool {
	damage, sg := l.damage(), l.rep.shareGroup(id)
	if len(damage) == 0 || sg == nil || sg.stat.windows.Load() == nil {
		return false
	}

	for _, w := range *sg.stat.windows.Load() {
		for _, d := range damage {
			for _, loss := range d.Losses {
				if PartitionID(loss.Partition) == w.part.ID && loss.Ranges[len(loss.Ranges)-1].Last >= w.stat.floor.Load() {
					return true
				}
			}
		}
	}
	return false
}

// reportedPartitions limits the log lines about one object, which may have thousands of partitions.
const reportedPartitions = 4

// report logs an object that has no intact copy.
func (l *Losses) report(d tier.Damage) {
	list := l.describe(d.Key, d.Losses)
	for _, r := range list[:min(len(list), reportedPartitions)] {
		e := l.rep.cfg.Logger.Error().Err(d.Cause).Uint32("data_group", l.rep.cfg.ID).Str("object", d.Key)
		if r.Count > 0 {
			e = e.Str("vhost", r.Tenant).Str("topic", r.Topic).Int32("partition", r.Partition).Int64("first", r.First).Int64("last", r.Last).Int("affected_partitions", len(list))
		}
		e.Msg("an object is damaged or absent, and no replica or backup has a copy; its readers wait until it is put back or `trivium tiered-storage accept-loss` is run")
	}
}

// Accept gives up the records that List reports, on all replicas, and returns them. Readers then
// continue after them. They are counted as kernel.DiscardLost. Errors: CodeUnavailable, and
// CodePrecondition if the lost offsets are unknown.
func (l *Losses) Accept(ctx context.Context) (list []LostRecords, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, d := range l.damage() {
		lost, err := l.accept(ctx, d.Segment)
		if err != nil {
			return list, err
		}
		list = append(list, lost...)
	}
	return list, nil
}

// acceptMarked gives up the records whose loss a restore or a recovery has accepted. It is called
// every second at the leader.
func (l *Losses) acceptMarked(ctx context.Context) {
	if !l.mu.TryLock() {
		return
	}
	defer l.mu.Unlock()

	l.marked = slices.DeleteFunc(l.marked, func(id uint64) (done bool) {
		st, ok := l.rep.fsm.Log().Segment(id)
		if !ok {
			return true
		}

		if st.Runs == 0 && !(st.Missing && st.Remote) { // readers skip a missing local file
			return true
		}
		if st.Remote && l.rep.tier != nil && !slices.ContainsFunc(l.damage(), func(d tier.Damage) bool { return d.Segment.ID == id }) {
			return false // there may be a copy in the object store
		}

		_, err := l.accept(ctx, st.SegmentMeta)
		if errors.Is(err, log.ErrCorrupt) {
			l.rep.cfg.Logger.Error().Err(err).Uint32("data_group", l.rep.cfg.ID).Str("segment", log.SegmentName(id)).
				Msg("failed to accept the loss of records; unless another replica has the segment, the next start treats it as missing")
			return true
		}
		return err == nil
	})
}

// accept gives up the unreadable records of a segment. The caller holds mu.
func (l *Losses) accept(ctx context.Context, meta log.SegmentMeta) ([]LostRecords, error) {
	rep := l.rep
	term, records, name := tierReplica{rep}.Term(), rep.fsm.Log(), log.SegmentName(meta.ID)
	if term == 0 {
		return nil, errNotLeading
	}

	var losses []log.Loss
	var err error
	if _, remote := records.RemoteSegment(meta.ID); remote && rep.tier != nil {
		name = rep.tier.Key(meta)
		losses, err = rep.tier.FindLosses(ctx, records, meta)
	} else {
		losses, err = records.FindLosses(meta.ID, nil)
	}

	switch {
	case errors.Is(err, fs.ErrNotExist) && rep.alone(): // it becomes a missing local file, which readers skip
		_, err = rep.do(ctx, fsm.ForgetRemoteCommand([]uint64{meta.ID}))
		return l.describe(name, nil), err
	case errors.Is(err, fs.ErrNotExist):
		return nil, kernel.Errorf(kernel.CodePrecondition, "object", name, "the leader has never had this segment; move the leadership to an older replica")
	case errors.Is(err, log.ErrCorrupt): // the run table, of which no index file has a copy
		rep.fetcher.RepairSegment(meta.ID, err)
		return nil, errors.Join(kernel.Errorf(kernel.CodeUnavailable, "object", name, "the run table of the segment is corrupt"), err)
	case err != nil:
		return nil, kernel.Errorf(kernel.CodeUnavailable, "object", name, "%v", err)
	}

	// The share groups count first, because they would pass the gaps without counting.
	var unread []log.Loss
	for _, loss := range losses {
		counted, err := l.archive(loss)
		if err != nil {
			return nil, err
		}
		if !counted {
			unread = append(unread, loss)
		}
	}

	if err := rep.compactor.rewrite(ctx, term, meta.ID, losses); err != nil {
		return nil, err
	}

	for _, r := range l.describe(name, unread) {
		rep.cfg.Discards.Add(kernel.DiscardLost, r.Count, kernel.DiscardSource{Tenant: r.Tenant, Topic: r.Topic})
	}
	list := l.describe(name, losses)
	for _, r := range list {
		rep.cfg.Logger.Warn().Uint32("data_group", rep.cfg.ID).Str("segment", name).Str("vhost", r.Tenant).Str("topic", r.Topic).Int32("partition", r.Partition).
			Int64("first", r.First).Int64("last", r.Last).Int64("records", r.Count).Msg("accepted the loss of records; readers continue after them")
	}
	return list, nil
}

// archive settles lost records in the share groups of their partition, and counts those that were
// unsettled. It returns false if there is no such group, as for a stream.
func (l *Losses) archive(loss log.Loss) (counted bool, err error) {
	p := l.rep.partition(PartitionID(loss.Partition))
	if p == nil {
		return true, nil
	}

	s := p.topic.shard
	err = errNotLeading
	s.call(func() {
		if s.term == 0 {
			return
		}

		err = nil
		for _, sg := range p.topic.state.shares {
			w := sg.window(p.Index)
			if w == nil || sg.limits.Stream {
				continue
			}

			counted = true
			s.activate(sg)
			sg.extend()
			for _, r := range loss.Ranges {
				s.countDiscarded(sg, kernel.DiscardLost, w.Unsettled(r.Last+1)-w.Unsettled(r.First))
				w.Hole(r.First, r.Last)
			}
			s.touch(sg)
		}
		s.collect()
	})
	return counted, err
}
