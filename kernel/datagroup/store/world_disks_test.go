package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Histories with storage faults flip bits in files, truncate and remove them, and make reads fail for a while,
// on running and stopped nodes. A sync of the log may also fail, which ends the process without a power loss.
// world_keys_test.go adds damaged key files and a full key store. There are two kinds of histories:
//
//   - In a repairable history each segment keeps an intact copy. Every check of the other histories holds, and the
//     replicas end with the same segments, all intact, although nobody helps them.
//   - In the others any copy may be damaged. The flushes must go on. An operator then either puts the files back, and
//     every check holds again, so nothing was discarded. Or the operator accepts the loss, and only the
//     reported records are gone.
//
// One node, the victim, may also have its log or a checkpoint damaged. If that stops it, it counts as removed from
// the cluster, and returns with an empty disk when the others have the same log. So does a victim whose log opens
// in spite of the damage, which its peers would refuse as rolled back.
//
// A replica that has never had its group's log is not an intact log. If only the victim has carried out a split, the
// new group is lost with it, and the history ends.

// RunStorageHistories is TestStorageFaultHistories.
func RunStorageHistories(t *testing.T, dir DataDir) {
	usual := int64(320) // about one history in twenty ends without a verdict, which leaves 300
	if testing.Short() {
		usual = 40
	}

	var all worldDiskCoverage
	var last *worldDisks
	n, seen := runHistories(t, usual, func(w *world) {
		all.add(last)
		last = &worldDisks{w: w, repairable: w.rng.Intn(3) > 0, originals: map[log.SegmentMeta][]byte{}}
		if w.rng.Intn(4) == 0 {
			last.victim = w.nodes[w.rng.Intn(len(w.nodes))]
		}
		if w.rng.Intn(4) == 0 {
			w.splits.dir, w.splits.left = &dir, 1
		}
		last.hasStuck = w.rng.Intn(2) == 0
		last.chosen = map[*worldReplica]worldStep{}
		w.disks = last
	})

	t.Logf("storage coverage: %+v", all)
	enough := all.damaged > n && all.spells > n && all.removed > n/20 &&
		all.cancelled > n/100 && all.putBack > n/50 && all.accepted > n/100 &&
		seen.pulled > n/2 && seen.rebased > n/100 && all.void < n/14 && all.failedSyncs > n/10 &&
		all.steps > n/5 && all.refusedSteps > n/20 && all.keyFaults.enough(n)
	if n >= 300 && !enough {
		t.Errorf("coverage counters are below their minimums: %+v", all)
	}
}

// worldDisks is the state of a world's storage faults.
type worldDisks struct {
	w          *world
	repairable bool
	originals  map[log.SegmentMeta][]byte // of the damaged segments
	worldDiskCoverage

	victim     *worldNode // may be nil
	logDamaged bool       // the victim's log is
	shortFile  string     // the victim's log file that was truncated, or ""
	isRemoved  bool       // the victim is no member at present
	installed  bool       // another node has installed a checkpoint, whose segments only the victim may have
	refusal    error      // of the last loss that was to be accepted
	accepts    bool       // the operator accepts losses, and does not put files back

	keyFiles []worldKeyFile // that were damaged
	hasEnded bool           // no more faults are injected

	hasStuck   bool // see world_rewrite_test.go
	chosen     map[*worldReplica]worldStep
	lateGroups int
}

// worldDiskCoverage holds the coverage counters of storage faults.
type worldDiskCoverage struct {
	damaged, spells, removed, cancelled, putBack, accepted, void, failedSyncs int
	steps, refusedSteps                                                       int // of the rewriter
	keyFaults                                                                 worldKeyCoverage
}

func (s *worldDiskCoverage) add(d *worldDisks) {
	if d != nil {
		*s = worldDiskCoverage{s.damaged + d.damaged, s.spells + d.spells, s.removed + d.removed,
			s.cancelled + d.cancelled, s.putBack + d.putBack, s.accepted + d.accepted, s.void + d.void,
			s.failedSyncs + d.failedSyncs, s.steps + d.steps, s.refusedSteps + d.refusedSteps,
			s.keyFaults.plus(d.keyFaults)}
	}
}

var (
	errRead = errors.New("injected I/O error")
	errSync = errors.New("injected failure of a sync")
)

// absent reports whether a node is removed from the cluster at present. d may be nil.
func (d *worldDisks) absent(n *worldNode) bool { return d != nil && d.isRemoved && n == d.victim }

// excuses reports whether a storage fault explains an error. d may be nil.
func (d *worldDisks) excuses(n *worldNode, err error) bool {
	if d == nil {
		return false
	}
	lacksKeySpace := n.keys.isFull.Load() && errors.Is(err, vfs.ErrNoSpace)
	return errors.Is(err, errRead) || errors.Is(err, errSync) || lacksKeySpace || (n == d.victim && isCorruptState(err))
}

// excusesFlush reports whether a storage fault explains the failure of a flush or a merge. d may be nil.
func (d *worldDisks) excusesFlush(err error) bool {
	return d != nil && (errors.Is(err, errRead) || errors.Is(err, fs.ErrNotExist) || repair.IsCorrupt(err))
}

func isCorruptState(err error) bool {
	return slices.ContainsFunc([]error{
		wal.ErrCorrupt, raftgroup.ErrCorrupt, checkpoint.ErrCorrupt, keyfile.ErrCorrupt,
	}, func(target error) bool { return errors.Is(err, target) })
}

// stopsFor stops the process and returns true if a storage fault explains a fatal error.
func (n *worldProcess) stopsFor(err error) bool {
	d := n.w.disks
	if !d.excuses(n.worldNode, err) {
		return false
	}
	if n.left == nil && errors.Is(err, errSync) {
		d.failedSyncs++
		n.left = n.disk.RestartClone()
	}

	if n.left == nil {
		n.left = n.disk.CrashClone(n.w.rng)
	}

	// The process receives Raft messages until the history notices that it has stopped. Its writes are no longer part of
	// the image, so they must fail, or it would acknowledge votes and entries that its next start does not have.
	n.fault.Add(vfstest.Rule{Err: errPower})

	if isCorruptState(err) && !errors.Is(err, errRead) {
		d.remove()
	}
	return true
}

func (d *worldDisks) remove() {
	if !d.isRemoved {
		d.isRemoved = true
		d.removed++
	}
}

// noteInstall is called when a node installs a checkpoint. d may be nil.
func (d *worldDisks) noteInstall(n *worldNode) {
	if d == nil || n == d.victim {
		return
	}
	d.installed = true
	if d.victim != nil && (d.logDamaged || d.shortFile != "") && !d.isRemoved {
		d.void++ // the only copy of a segment may be on a node that is about to be removed
	}
}

// hasNoLog reports whether the victim is removed and all other nodes have opened a split-off group empty. None of
// them can create it any more. They must not elect a leader, which would start the group without its records.
func (d *worldDisks) hasNoLog(group *worldDataGroup) bool {
	mayHaveLog := func(n *worldNode) bool {
		l := n.replica(group)
		return n != d.victim && (l == nil || l.raft.LastIndex() > 0)
	}
	return d.isRemoved && group.origin != nil && !slices.ContainsFunc(d.w.nodes, mayHaveLog)
}

// mayStart reports whether a stopped node starts. d may be nil.
func (d *worldDisks) mayStart(n *worldNode) bool {
	if d == nil {
		return true
	}

	d.putBackKeyFiles(n)
	if n != d.victim {
		return true
	}
	if !d.logDamaged || d.isRemoved {
		return !d.isRemoved
	}

	if size, err := n.disk.Size(d.shortFile); d.shortFile != "" && err == nil && size < worldLogFile {
		opened, err := wal.Open(n.disk.CrashClone(nil), "wal", wal.Options{
			FileSize:    worldLogFile,
			NoPrecreate: true,
			Rand:        d.w.rng,
		})
		if err == nil {
			d.w.failf("node %d: its log opens although %s is truncated: %v", n.i, d.shortFile, opened.Close())
		}
	}

	d.remove()
	return false
}

// act may inject a storage fault on a node, or do what its replicas do about one.
func (d *worldDisks) act(n *worldNode) {
	w := d.w
	group := w.data[w.rng.Intn(len(w.data))]
	if d.hasStuck {
		d.actOnStuck(group)
	}

	var l *worldReplica
	if n.runs() {
		l = n.replica(group)
	}

	switch k := w.rng.Intn(200); {
	case d.absent(n):
	case k < 6:
		d.damageSegment(n, group)
	case k < 7 && n == d.victim && !d.installed:
		d.damageState(group)
	case l == nil:
	case k < 9:
		d.spells++
		names := []string{"*.seg", "*.seg", "*.seg", "*.wal", ""}
		n.process.fault.Add(vfstest.Rule{
			Op:    vfstest.OpRead,
			Name:  names[w.rng.Intn(len(names))],
			After: w.rng.Intn(20),
			Times: 1 + w.rng.Intn(30),
			Err:   errRead,
		})
	case k < 12:
		l.scrub()
	case k < 24:
		l.pull()
	case k < 32:
		l.compactOrMerge()
	case k < 36:
		l.g.prop.command(fsm.FlushCommand()) //nolint:errcheck // fails without leadership
	case k < 40:
		l.giveUp(l.g.losses.autoAcceptable())
	case k < 41:
		n.process.fault.Add(vfstest.Rule{Op: vfstest.OpSync, Name: "*.wal", After: w.rng.Intn(10), Times: 1, Err: errSync})
	case k < 46:
		d.damageKeyFile(l)
	case k < 47:
		n.keys.isFull.Store(true)
	case k < 57:
		n.keys.isFull.Store(false)
	}
}

// pick returns the path of a random file with a suffix, or "".
func (d *worldDisks) pick(n *worldNode, dir, suffix string) string {
	names, _ := n.disk.List(dir) // it may not exist
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, suffix) })
	if len(names) == 0 {
		return ""
	}
	return path.Join(dir, names[d.w.rng.Intn(len(names))])
}

// spoil flips a bit of a file, truncates it or removes it. It reports whether it has truncated it to some bytes.
func (d *worldDisks) spoil(n *worldNode, name string) (truncated bool) {
	rng := d.w.rng
	data, err := readAll(n.disk, name)
	if err != nil || len(data) == 0 {
		return false
	}

	d.damaged++
	d.w.note(-2, n.i, len(data))
	kind, at := rng.Intn(6), rng.Intn(len(data))
	if kind == 0 {
		d.must(errors.Join(n.disk.Remove(name), n.disk.SyncDir(path.Dir(name))))
		return false
	}

	f, err := n.disk.OpenFile(name)
	d.must(err)
	if kind == 1 {
		err = f.Truncate(int64(at))
	} else {
		_, err = f.WriteAt([]byte{data[at] ^ 1<<rng.Intn(8)}, int64(at))
	}

	d.must(errors.Join(err, f.Sync(), f.Close()))
	return kind == 1 && at > 0
}

func (d *worldDisks) must(err error) {
	if err != nil {
		d.w.failf("inject a fault: %v", err)
	}
}

// intact returns the description of a segment file if it is intact.
func intact(disk vfs.FS, name string) (meta log.SegmentMeta, ok bool) {
	f, _, err := segment.Open(disk, name)
	if err != nil {
		return meta, false
	}
	return log.SegmentMeta{ID: f.ID(), Size: f.Size(), Checksum: f.Checksum()}, errors.Join(f.Verify(), f.Close()) == nil
}

// damageSegment damages a segment on one node or, in some histories, on all.
func (d *worldDisks) damageSegment(n *worldNode, group *worldDataGroup) {
	name := d.pick(n, path.Join(group.dir, snapshot.SegmentDir), ".seg")
	meta, ok := intact(n.disk, name)
	if !ok || (d.repairable && !d.hasOtherCopies(n, meta)) {
		return
	}

	var err error
	d.originals[meta], err = readAll(n.disk, name)
	d.must(err)
	everywhere := !d.repairable && d.w.rng.Intn(2) == 0
	for _, o := range d.w.nodes {
		if other, _ := intact(o.disk, name); o == n || (everywhere && other == meta) {
			d.spoil(o, name)
		}
	}
}

// hasOtherCopies reports whether a node other than n and the victim has an intact copy of a segment in each data group that
// shares the file of n, or will. A replica that misses a split does not give its copy to the new group.
func (d *worldDisks) hasOtherCopies(n *worldNode, meta log.SegmentMeta) bool {
	for _, group := range d.w.data {
		name := path.Join(group.dir, snapshot.SegmentDir, log.SegmentName(meta.ID))
		_, err := n.disk.Size(name)
		inherits := group.origin != nil && meta.ID <= group.origin.index && group.checkpointOn(n) == 0
		if err != nil && !inherits {
			continue
		}

		if !slices.ContainsFunc(d.w.nodes, func(o *worldNode) bool {
			other, ok := intact(o.disk, name)
			return o != n && o != d.victim && ok && other == meta && group.checkpointOn(o) >= meta.ID
		}) {
			return false
		}
	}
	return true
}

// checkpointOn returns the index of a node's newest checkpoint of the data group, or 0. A restart deletes later segments.
func (d *worldDataGroup) checkpointOn(n *worldNode) (index uint64) {
	names, _ := n.disk.List(path.Join(d.dir, snapshot.CheckpointDir))
	for _, name := range names {
		if i, err := strconv.ParseUint(name[:min(len(name), 16)], 16, 64); err == nil && strings.HasSuffix(name, ".ckpt") {
			index = max(index, i)
		}
	}
	return index
}

// damageState damages the victim's log, or a checkpoint while it is stopped.
func (d *worldDisks) damageState(group *worldDataGroup) {
	n := d.victim
	if !n.alive() && d.w.rng.Intn(2) == 0 {
		if name := d.pick(n, path.Join(group.dir, snapshot.CheckpointDir), ".ckpt"); name != "" && group.origin == nil {
			d.spoil(n, name)
			d.shortFile = "checkpoint"
		}
		return
	}

	if name := d.pick(n, "wal", ".wal"); name != "" && !d.logDamaged {
		d.logDamaged = true
		if d.spoil(n, name) {
			d.shortFile = name
		}
	}
}

// scrub checks the newest checkpoint and the local segments as a scrubber does.
func (n *worldReplica) scrub() {
	n.g.checkpoints.checkNewest()
	records := n.g.fsm.Log()
	for _, st := range records.Segments() {
		if err := records.Check(st.ID); err != nil && !st.Missing && !errors.Is(err, fs.ErrNotExist) {
			records.ReportDamage(st.ID, err)
		}
	}
}

// compactOrMerge makes a leader log a merge of some adjacent segments, or a compaction step that removes nothing.
func (n *worldReplica) compactOrMerge() {
	rng := n.w.rng
	live := slices.DeleteFunc(slices.Clone(n.g.fsm.Log().Segments()), func(st log.SegmentStat) bool {
		return st.Runs == 0 && !st.Missing
	})
	if !n.serves() || len(live) == 0 || !n.g.snapshots.ClaimMerge(n.g.clock.mono()) {
		return
	}

	var ids []uint64
	for _, st := range live[rng.Intn(len(live)):] {
		ids = append(ids, st.ID)
	}
	command := fsm.MergeCommand(ids[:min(len(ids), 1+rng.Intn(3))])
	if p := n.g.partition(n.w.truth.parts[rng.Intn(len(n.w.truth.parts))]); p != nil && rng.Intn(3) == 0 {
		command = fsm.CompactCommand(log.CompactionStep{
			Partition: uint64(p.ID),
			First:     p.Log.Start(),
			End:       p.Log.End(),
			ByOffset:  true,
		})
	}

	if _, err := n.g.prop.commandIn(n.viewTerm, command); err != nil {
		n.g.snapshots.ReleaseMerge()
	}
}

// giveUp takes the steps of Losses.accept for the first finding that allows it, without waiting for the outcome.
func (n *worldReplica) giveUp(findings []finding) {
	losses := &n.g.losses
	for _, reported := range findings {
		if !n.serves() {
			return
		}
		f, err := losses.confirm(context.Background(), &reported)
		if err == nil && !n.g.snapshots.ClaimMerge(n.g.clock.mono()) {
			err = errors.New("another merge is pending")
		}
		n.w.disks.refusal = err
		if err != nil {
			continue
		}

		if n.w.disks.accepts {
			n.w.disks.accepted++
			n.w.truth.lose(n.data, f.losses)
		}

		if _, err = losses.archiveAll(f.losses); err == nil {
			_, err = n.g.prop.commandIn(n.viewTerm, f.command())
		}
		if err != nil {
			n.g.snapshots.ReleaseMerge()
		}
	}
}

// lose records that an operator has accepted losses.
func (t *truth) lose(d *worldDataGroup, losses []log.Loss) {
	for _, loss := range losses {
		if PartitionID(loss.Partition) == t.deadLetterPart {
			clear(d.tombed)
			t.lostDeadLetters = true
		}
		for _, r := range loss.Ranges {
			for offset := r.First; offset <= r.Last; offset++ {
				t.lost[place{PartitionID(loss.Partition), offset}] = true
			}
		}
	}
}

// round runs all nodes for a moment, with their periodic work.
func (d *worldDisks) round() {
	w := d.w
	for _, n := range w.nodes {
		if !n.alive() { // it has stopped for an earlier read error
			n.start()
		}
	}

	for range 10 {
		w.advance()
	}
	for _, l := range w.replicas() {
		if l.runs() {
			l.pull()
			l.g.tick()
		}
	}
	w.net.Advance(150 * time.Millisecond)
}

// await runs rounds until pending returns "".
func (d *worldDisks) await(what string, pending func(*worldReplica) string) {
	w := d.w
	for round := 0; !w.over(); round++ {
		d.round()
		var work string
		for _, group := range slices.DeleteFunc(slices.Clone(w.data), d.hasNoLog) {
			for _, n := range w.nodes {
				l, own := n.replica(group), "closed"
				if l != nil && !d.absent(n) {
					own = pending(l)
				}
				if own != "" && !d.absent(n) {
					work += fmt.Sprintf("\ndata group %d, node %d: %s: %v", group.id, n.i, own, l)
				}
			}
		}

		switch {
		case work == "" && !slices.ContainsFunc(w.data, d.hasNoLog):
			return
		case round < 700: // a merge whose proposal was lost holds up the next one for two minutes
		case work == "": // a group without a log has stayed empty
			d.void++
		default:
			w.failf("%s: %s", what, work)
		}
	}
}

// pendingJobs describes what a replica has yet to apply or write.
func pendingJobs(l *worldReplica) string {
	switch {
	case l.raft.Behind() || l.raft.LastIndex() != l.data.committed:
		return "the replica is lagging"
	case l.g.snapshots.Queued() > 0:
		return fmt.Sprintf("a flush or a merge is pending (stuck: %+v, damage: %+v)", l.g.fetcher.Stuck(), l.g.fetcher.Damage())
	}
	return ""
}

// endFaults lets the cluster finish its flushes and merges, which it must do whatever is damaged, and brings
// the victim back. The network is healed, and the other nodes run.
func (d *worldDisks) endFaults() {
	w := d.w
	d.hasEnded = true
	for _, n := range w.nodes {
		n.keys.isFull.Store(false)
	}

	if v := d.victim; v != nil && (d.logDamaged || d.isRemoved) {
		if v.alive() {
			v.crash()
		}
		d.mayStart(v)
	}

	d.await("the flushes do not go on", pendingJobs)
	if d.isRemoved && !w.over() {
		for _, n := range w.nodes { // a leader would not expect a log to shrink
			if n.alive() {
				n.crash()
			}
		}

		for _, group := range w.data {
			group.terms[d.victim.i] = 0
		}
		d.victim.disk, d.victim, d.isRemoved = vfstest.NewMem(), nil, false
		for _, n := range w.nodes {
			n.start()
		}
	}

	d.accepts = !d.repairable && w.rng.Intn(2) == 0
	d.await("the segments are not repaired", func(l *worldReplica) string {
		if work := pendingJobs(l); work != "" {
			return work
		}
		return d.help(l)
	})
}

// help does what a scrubber and an operator do for a replica, and describes what it still lacks.
func (d *worldDisks) help(l *worldReplica) string {
	l.scrub()
	l.pull()
	if l.g.FullyReplicated() {
		return checkKeyFiles(l)
	}

	damage := l.g.fetcher.Damage()
	l.giveUp(l.g.losses.autoAcceptable())
	if d.accepts {
		l.giveUp(l.g.losses.findings())
	}
	for _, one := range damage {
		// The replica with the last intact copy may have missed the split. DESIGN.md lists that limit.
		notInherited := d.repairable && d.w.seen.missed > 0 && l.data.origin != nil && one.ID <= l.data.origin.index
		switch {
		case !one.Lost || d.accepts || (d.repairable && !notInherited):
			continue
		case notInherited:
			d.void++
		}

		// The only copy also counts as lost during a spell of I/O errors. It is intact, and needs no operator.
		if original, damaged := d.originals[one.SegmentMeta]; damaged {
			d.putBack++
			d.must(vfs.ReplaceFile(l.disk, l.g.fsm.Log().Path(one.ID), original))
		}
	}
	return fmt.Sprintf("repairable %v, accepts %v, refusal %v, damage: %+v", d.repairable, d.accepts, d.refusal, damage)
}

// compareSegments checks that the replicas of a data group have the same live segments. d may be nil.
func (d *worldDisks) compareSegments(group *worldDataGroup) {
	if d == nil {
		return
	}

	var want []log.SegmentMeta
	for i, n := range d.w.nodes {
		var got []log.SegmentMeta
		records := n.replica(group).g.fsm.Log()
		d.must(records.ReleaseTrimmed())
		for _, st := range records.Segments() {
			if st.Runs > 0 {
				got = append(got, st.SegmentMeta)
			}
		}

		if i == 0 {
			want = got
		}
		if !slices.Equal(got, want) {
			d.w.failf("data group %d, node %d: live segments = %v, want %v as on node 0", group.id, i, got, want)
		}
	}
}
