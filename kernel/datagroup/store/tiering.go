package store

import (
	"context"
	"fmt"
	"math"
	"path"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/tier"
)

// TierStatus describes where the replica's segments are. It is zero without Config.Bucket.
func (rep *Replica) TierStatus() tier.Status {
	if rep.tier == nil {
		return tier.Status{}
	}
	return rep.tier.Status()
}

// AbsentObjects returns the keys of the replica's live remote segments that the object store lacks. It needs
// Config.Bucket.
func (rep *Replica) AbsentObjects(ctx context.Context) ([]string, error) { return rep.tier.Absent(ctx) }

// listRemote returns the files for the remote segments of a backup's manifest, and the other
// segments, which stay local until the backup is closed.
func (b *Backup) listRemote(records *log.Log, m *log.Manifest) (local []log.SegmentMeta, files []BackupFile, err error) {
	rep := b.group
	if rep.tier == nil && !records.Tiered() {
		return m.Segments, nil, nil
	}

	unpin := records.PinLocal(m) // until it is known which of them are remote
	defer unpin()

	stats := make(map[uint64]log.SegmentStat)
	for _, st := range records.Segments() {
		stats[st.ID] = st
	}

	file := func(name string) BackupFile {
		return BackupFile{Name: path.Join("segments", name), Path: path.Join(rep.cfg.Dir, "segments", name)}
	}
	for _, meta := range m.Segments {
		st := stats[meta.ID]
		r, _ := records.RemoteSegment(meta.ID)
		if rep.tier == nil || r.SegmentMeta != meta {
			if st.Evicted {
				return nil, nil, kernel.Errorf(kernel.CodeUnavailable, "segment", log.SegmentName(meta.ID),
					"the segment is only in the object store, which this node cannot use")
			}
			local = append(local, meta)
			continue
		}

		f := file(log.SegmentName(meta.ID))
		f.segment = meta.ID
		f.Key = rep.tier.Key(meta)
		f.Size = meta.Size
		f.Sum = r.SHA256
		f.Checksum = meta.Checksum
		if st.Evicted || st.Missing {
			f.Path = ""
		}

		files = append(files, f)
		if records.SaveSummary(meta, nil) == nil { // otherwise the restored node reads it from the object
			files = append(files, file(log.SummaryName(meta.ID)))
		}
	}
	b.unpin = records.PinLocal(&log.Manifest{Segments: local})
	return local, files, nil
}

// tierReplica implements tier.Replica.
type tierReplica struct{ rep *Replica }

func (t tierReplica) Lock()         { t.rep.fsm.Lock() }
func (t tierReplica) Unlock()       { t.rep.fsm.Unlock() }
func (t tierReplica) Log() *log.Log { return t.rep.fsm.Log() }
func (t tierReplica) Adopted()      { t.rep.fsm.Repaired() }

func (t tierReplica) Now() time.Time { return kernel.Corrected(t.rep.clock.now()) }

func (t tierReplica) Term() uint64 {
	if t.rep.Ready() != nil || t.rep.tierHeld.Load() {
		return 0
	}
	if t.rep.snapshots.Splitting() { // after an upload, replicas evict files that the new group needs
		return 0
	}
	return t.rep.leading.Load()
}

// LowOnSpace reports whether less than a tenth of the volume is free, or less than twice the alarm threshold.
func (t tierReplica) LowOnSpace() bool {
	cfg := &t.rep.cfg
	free, err := cfg.FS.Free(cfg.Dir)
	if err != nil {
		return false // the disk monitor logs it
	}
	wanted := 2 * t.rep.disk.floor
	if size, err := cfg.FS.Capacity(cfg.Dir); err == nil && size < math.MaxInt64 {
		wanted = max(wanted, size/10)
	}
	return free < wanted || t.rep.disk.low.Load()
}

// Policy applies Kafka's local.retention.ms and local.retention.bytes, in which -1 is no limit and -2
// the default.
func (t tierReplica) Policy(id uint64) tier.Policy {
	cfg := &t.rep.cfg
	policy := tier.Policy{Compacted: t.rep.fsm.IsCompacted(PartitionID(id)), Age: cfg.Bucket.Settings().LocalRetention, Bytes: -1}
	p := t.rep.partition(PartitionID(id))
	if p == nil || cfg.TopicConfig == nil {
		return policy
	}
	settings := cfg.TopicConfig(p.topic.ID)
	policy.Bytes = settings.Int("local.retention.bytes")
	if ms := settings.Int("local.retention.ms"); ms >= -1 {
		policy.Age = time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
	}
	return policy
}

func (t tierReplica) AddRemote(ctx context.Context, term uint64, r log.RemoteSegment) error {
	if t.rep.tierHeld.Load() {
		return tier.ErrNotLeader
	}
	return t.commit(ctx, term, fsm.AddRemoteCommand(r))
}

func (t tierReplica) ForgetRemote(ctx context.Context, term uint64, ids []uint64) error {
	return t.commit(ctx, term, fsm.ForgetRemoteCommand(ids))
}

func (t tierReplica) commit(ctx context.Context, term uint64, command []byte) error {
	applied, err := t.rep.prop.commandIn(term, command)
	if err == nil {
		_, err = result(ctx, applied)
	}
	if kernel.UnavailableOrUnknown(err) {
		return fmt.Errorf("%w: %w", tier.ErrNotLeader, err)
	}
	return err
}

// Separate moves a run into a segment of its own, with a compaction step that removes nothing.
func (t tierReplica) Separate(ctx context.Context, term uint64, run segment.Run) bool {
	rep := t.rep
	failed := func() bool { return rep.compactor.failedRecently(PartitionID(run.Partition), rep.clock.mono()) }
	if !t.mayCompact() || failed() {
		return false
	}
	if !rep.compactor.awaitMerge(ctx) || !rep.snapshots.ClaimMerge(rep.clock.mono()) {
		return false
	}
	if rep.compactor.propose(ctx, term, log.CompactionStep{Partition: run.Partition, First: run.Base, End: run.End}) != nil {
		rep.snapshots.ReleaseMerge()
		return false
	}
	return rep.compactor.awaitMerge(ctx) && !failed()
}

func (t tierReplica) Rewrite(ctx context.Context, term uint64, st log.SegmentStat) bool {
	c := t.rep.compactor
	return t.mayCompact() && c.download(ctx, st.SegmentMeta, st.LiveBytes) == nil &&
		c.rewrite(ctx, term, st.ID, fsm.MergeCommand([]uint64{st.ID}), nil) == nil
}

func (t tierReplica) mayCompact() bool {
	rep := t.rep
	return !rep.disk.low.Load() && !rep.snapshots.Full() && !rep.sent.Any() && rep.fsm.Log().Complete()
}

func (t tierReplica) Lost(d tier.Damage) { t.rep.losses.report(d) }

func (t tierReplica) FetchFromPeer(ctx context.Context, id uint64) error {
	err := t.rep.fetcher.Fetch(ctx, id)
	if _, remote := t.Log().RemoteSegment(id); err != nil && !remote { // its upload has found the local copy corrupt
		t.rep.fetcher.Suspect(id)
	}
	return err
}
