package placement

import (
	"bufio"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/dedup"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/sharegroup"
	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/log"
)

// stateVersion is the version of a checkpoint's payload: the state machine, all windows,
// the log manifest and the KV file list. See docs/formats/entry.md.
const stateVersion = 7

// pendingSnapshot is a flush whose checkpoint is not written yet.
type pendingSnapshot struct {
	index   uint64
	bytes   int64 // log bytes since the previous flush
	plan    *log.Plan
	fsm     *fsmSnapshot
	windows [][]windowState
	compact bool         // a segment or key compaction, without a checkpoint
	ids     []uint64     // segments to compact
	keyed   PartitionID  // partition of a key compaction, or 0
	left    atomic.Int32 // contributors that have not added their part
	ready   func(*pendingSnapshot)
}

// windowState is the durable layer of one window.
type windowState struct {
	group GroupID
	part  PartitionID
	data  []byte
}

// beginFlush snapshots the state at this log index. Each shard and the completer add
// their part on reaching the same index.
func (m *fsm) beginFlush() {
	bytes := m.sinceFlush.Swap(0)
	m.nextFlush = m.flushBytes
	if m.flusher == nil {
		return
	}
	c := &pendingSnapshot{
		index: m.entry.Index, bytes: bytes, plan: m.log.BeginFlush(m.entry.Index), fsm: m.snapshot(),
		windows: make([][]windowState, len(m.shards)), ready: m.flusher.post,
	}
	c.left.Store(int32(len(m.shards)) + 1)
	for _, s := range m.shards {
		m.emit(s, event{kind: evSnapshot, snapshot: c})
	}
	m.landed = append(m.landed, task{call: c.added})
}

// added is called by each contributor; the last one queues the snapshot.
func (c *pendingSnapshot) added() {
	if c.left.Add(-1) == 0 {
		c.ready(c)
	}
}

// snapshot adds the shard's durable windows.
func (s *shard) snapshot(c *pendingSnapshot) {
	c.windows[s.index] = s.durable()
	c.added()
}

// durable copies the durable windows. Their bytes lie in few large slices, since there
// may be very many.
func (s *shard) durable() []windowState {
	var list []windowState
	var buf []byte
	for _, t := range s.topics {
		for _, sh := range t.state.shares {
			for _, w := range sh.windows {
				if cap(buf)-len(buf) < windowRoom {
					buf = make([]byte, 0, windowChunk)
				}
				from := len(buf)
				buf = w.AppendTo(buf)
				list = append(list, windowState{sh.id, w.part.id, buf[from:len(buf):len(buf)]})
			}
		}
	}
	return list
}

// Buffer sizes for encoding windows. A large window may get its own slice.
const (
	windowChunk = 64 << 10
	windowRoom  = 256
)

// write writes the checkpoint payload. The segment must already be installed.
func (c *pendingSnapshot) write(w io.Writer, chain kvstate.Chain) error {
	manifest, err := c.plan.Manifest()
	if err != nil {
		return err
	}
	fsm, log := c.fsm.appendTo(nil), manifest.Append(nil)
	begin := binary.AppendUvarint(nil, uint64(len(fsm)))
	middle, windows := entry.AppendBytes(nil, log), c.appendWindows(nil)
	size := len(begin) + len(fsm) + len(middle) + len(windows)
	begin = append(binary.AppendUvarint([]byte{stateVersion}, uint64(size)), begin...)
	for _, b := range [][]byte{begin, fsm, middle, windows, chain.AppendTo(nil)} {
		if _, err := w.Write(b); err != nil {
			return err
		}
	}
	return nil
}

func (c *pendingSnapshot) appendWindows(b []byte) []byte {
	all := slices.Concat(c.windows...)
	slices.SortFunc(all, func(a, b windowState) int {
		return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.part, b.part))
	})
	n := 0
	for i := range all {
		n += len(all[i].data) + 3*binary.MaxVarintLen32
	}
	b = binary.AppendUvarint(slices.Grow(b, n), uint64(len(all)))
	for _, w := range all {
		b = binary.AppendUvarint(b, uint64(w.group))
		b = binary.AppendUvarint(b, uint64(w.part))
		b = entry.AppendBytes(b, w.data)
	}
	return b
}

// appendTo encodes the machine's tables; equal machines give equal bytes.
func (m *fsm) appendTo(b []byte) []byte { return m.snapshot().appendTo(b) }

// Optional sections that follow the producer state, each a kind byte and its content.
const (
	partLimits  = 10
	partLedgers = 20
	partPins    = 21
	partIDs     = 40
)

// decodeParts reads the optional sections.
func (m *fsm) decodeParts(d *entry.Decoder) {
	for len(d.B) > 0 && d.Err == nil {
		kind := d.Byte()
		part := &entry.Decoder{B: d.Bytes()}
		switch kind {
		case partLimits:
			m.decodeLimits(part)
		case partLedgers:
			m.packetIDs.decode(part)
		case partPins:
			m.decodeQoS2(part)
		case partIDs:
			m.ids.Decode(part, func(id PartitionID) bool { return m.parts[id] != nil })
		default:
			d.Fail(fmt.Sprintf("unknown checkpoint section %d", kind))
		}
		if part.Err != nil || len(part.B) > 0 {
			d.Fail(fmt.Sprintf("malformed checkpoint section %d", kind))
		}
	}
}

// snapshotState is a decoded checkpoint payload, without the KV data.
type snapshotState struct {
	fsm      []byte
	manifest *log.Manifest
	windows  []windowState

	chain kvstate.Chain // files that hold the KV data
}

func decodeSnapshot(b []byte) (*snapshotState, error) {
	d := entry.Decoder{B: b}
	sv := &snapshotState{fsm: d.Bytes()}
	manifest := d.Bytes()
	for n := d.Count(3); n > 0 && d.Err == nil; n-- {
		sv.windows = append(sv.windows, windowState{GroupID(d.Uvarint()), PartitionID(d.Uvarint()), d.Bytes()})
	}
	if d.Err != nil {
		return nil, d.Err
	}
	m, rest, err := log.DecodeManifest(manifest)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%w: %d bytes after the manifest", entry.ErrFormat, len(rest))
	}
	sv.manifest = m
	return sv, err
}

// restore fills an empty machine, whose log is open on the same manifest, and
// tells the shards.
func (m *fsm) restore(sv *snapshotState) error {
	m.prop.skip()
	if sv.fsm == nil {
		return nil // nothing was ever saved
	}
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	d := &entry.Decoder{B: sv.fsm}
	m.time, m.sequence = d.Varint(), int32(d.Varint())
	m.nextPartition, m.nextGroup = PartitionID(d.Uvarint()), GroupID(d.Uvarint())
	for n := d.Count(16); n > 0 && d.Err == nil; n-- {
		m.decodeTopic(d)
	}
	m.producers.Decode(d)
	m.decodeParts(d)
	if d.Err != nil {
		return d.Err
	}
	for _, ws := range sv.windows {
		g, p := m.groups[ws.group], m.parts[ws.part]
		if g == nil || p == nil {
			return fmt.Errorf("%w: window of group %d on partition %d", entry.ErrFormat, ws.group, ws.part)
		}
		w, rest, err := sharegroup.Decode(ws.data)
		if err != nil || len(rest) > 0 {
			return fmt.Errorf("%w: window of group %d: %w", entry.ErrFormat, ws.group, err)
		}
		m.addWindow(g, p, w)
	}
	m.post()
	return nil
}

func (m *fsm) decodeTopic(d *entry.Decoder) {
	t := &topic{id: d.TopicID(), revision: d.Uvarint()}
	for n := d.Count(6); n > 0 && d.Err == nil; n-- {
		id, spec := PartitionID(d.Uvarint()), PartitionSpec{Index: int32(d.Int(1<<31 - 1)), Retention: decodeRetention(d), Ordered: d.Bool()}
		if t.shard == nil {
			m.assignShard(t, id, spec.Ordered)
		}
		if d.Err != nil || m.log.Partition(uint64(id)) == nil {
			d.Fail("partition missing from the manifest")
			return
		}
		p := m.addPartition(t, id, spec)
		p.age.decode(d, retentionMarks)
		t.ends.Add(p.log.End())
	}
	if t.shard == nil {
		t.shard = m.shards[0]
	}
	m.topics[t.id] = t
	for n := d.Count(20); n > 0 && d.Err == nil; n-- {
		id, revision := GroupID(d.Uvarint()), d.Uvarint()
		spec, marks := decodeGroupSpec(d), Mark(d.Byte())
		if d.Err == nil {
			m.addGroup(t, id, spec, revision).marks = marks
		}
	}
}

// fsmSnapshot is a copy of the tables at one log index. Copying blocks Apply far less
// than encoding, which takes most of a second for 100,000 topics.
type fsmSnapshot struct {
	head   []byte // encoded data before the topics
	topics []topicSnapshot
	parts  []partitionSnapshot // partitions of all topics, in order
	groups []groupSnapshot
	ages   []byte // encoded time indexes
	tail   []byte // encoded data after the topics
	ids    []dedup.IDSnapshot
}

type topicSnapshot struct {
	id           kernel.TopicID
	revision     uint64
	part, group  int // first indexes in the snapshot
	parts, count int // how many parts and groups
}

type partitionSnapshot struct {
	id        PartitionID
	index     int32
	age       int // end of this partition's data in ages
	retention kernel.Retention
	ordered   bool
}

type groupSnapshot struct {
	share    *shareGroup // only Owner and Limits of its spec can change
	revision uint64
	owner    bool
	marks    Mark
}

// spec returns the group's spec at snapshot time, without limits.
func (g *groupSnapshot) spec() GroupSpec {
	s := &g.share.spec
	return GroupSpec{Address: s.Address, Topic: s.Topic, Owner: g.owner, FromStart: s.FromStart}
}

// snapshot copies the tables. It runs on the state machine's goroutine.
func (m *fsm) snapshot() *fsmSnapshot {
	f := &fsmSnapshot{
		topics: make([]topicSnapshot, 0, len(m.topics)),
		parts:  make([]partitionSnapshot, 0, len(m.parts)),
		groups: make([]groupSnapshot, 0, len(m.groups)),
		ages:   make([]byte, 0, 4*len(m.parts)),
	}
	f.head = binary.AppendVarint(f.head, m.time)
	f.head = binary.AppendVarint(f.head, int64(m.sequence))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextPartition))
	f.head = binary.AppendUvarint(f.head, uint64(m.nextGroup))
	var limited []*shareGroup
	var timed []*partition
	for _, t := range m.topics { // a single pass, because publishers wait for it
		f.topics = append(f.topics, topicSnapshot{t.id, t.revision, len(f.parts), len(f.groups), len(t.parts), len(t.groups)})
		for _, p := range t.parts {
			f.ages = p.age.appendTo(f.ages)
			f.parts = append(f.parts, partitionSnapshot{p.id, p.index, len(f.ages), p.retention, t.ordered})
			if p.hasTTL() || p.expiring > 0 || p.prioritized.Load() > 0 {
				timed = append(timed, p)
			}
		}
		for _, g := range t.groups {
			f.groups = append(f.groups, groupSnapshot{g, g.revision, g.spec.Owner, g.marks})
			if g.spec.Limits != nil {
				limited = append(limited, g)
			}
		}
	}
	f.tail = m.producers.AppendTo(f.tail)
	f.tail = entry.AppendBytes(append(f.tail, partLimits), appendTimes(appendAllLimits(nil, limited), timed))
	f.tail = entry.AppendBytes(append(f.tail, partLedgers), m.packetIDs.appendTo(nil))
	f.tail = entry.AppendBytes(append(f.tail, partPins), m.packetIDs.appendQoS2(nil))
	f.ids = m.ids.Snapshot()
	return f
}

// appendTo encodes the tables; equal machines give equal bytes. It is for one
// goroutine at a time, any.
func (f *fsmSnapshot) appendTo(b []byte) []byte {
	slices.SortFunc(f.topics, func(a, b topicSnapshot) int { return slices.Compare(a.id[:], b.id[:]) })
	b = slices.Grow(b, f.size())
	b = append(b, f.head...)
	b = binary.AppendUvarint(b, uint64(len(f.topics)))
	for i := range f.topics {
		b = f.appendTopic(b, &f.topics[i])
	}
	b = append(b, f.tail...)
	if len(f.ids) > 0 {
		b = entry.AppendBytes(append(b, partIDs), dedup.AppendIDs(nil, f.ids))
	}
	return b
}

// size estimates the encoded size generously, to avoid regrowing a large slice.
func (f *fsmSnapshot) size() int {
	n := len(f.head) + len(f.ages) + len(f.tail) + 32*len(f.topics) + 32*len(f.parts) + 48*len(f.groups)
	for i := range f.groups {
		a := &f.groups[i].share.spec.Address
		n += len(a.Tenant) + len(a.Group) + len(a.Topic)
	}
	return n
}

func (f *fsmSnapshot) appendTopic(b []byte, t *topicSnapshot) []byte {
	b = append(b, t.id[:]...)
	b = binary.AppendUvarint(b, t.revision)
	b = binary.AppendUvarint(b, uint64(t.parts))
	for i := t.part; i < t.part+t.parts; i++ {
		p, age := &f.parts[i], 0
		if i > 0 {
			age = f.parts[i-1].age
		}
		b = binary.AppendUvarint(b, uint64(p.id))
		b = binary.AppendUvarint(b, uint64(p.index))
		b = entry.AppendBool(appendRetention(b, p.retention), p.ordered)
		b = append(b, f.ages[age:p.age]...)
	}
	b = binary.AppendUvarint(b, uint64(t.count))
	for i := t.group; i < t.group+t.count; i++ {
		g := &f.groups[i]
		b = binary.AppendUvarint(b, uint64(g.share.id))
		b = binary.AppendUvarint(b, g.revision)
		b = append(appendGroupSpec(b, g.spec()), byte(g.marks))
	}
	return b
}

// keptState lists the files that a retained checkpoint needs.
type keptState struct {
	manifest *log.Manifest
	chain    kvstate.Chain
}

func manifests(kept []keptState) []*log.Manifest {
	out := make([]*log.Manifest, len(kept))
	for i := range kept {
		out[i] = kept[i].manifest
	}
	return out
}

// loadSnapshot loads the newest intact checkpoint with its KV state, and the file list
// of the previous one for fallback. Corrupt checkpoints are set aside. Without any, the
// state is empty and the caller must check that the log is complete.
func loadSnapshot(store *checkpoint.Store, keys *kvstate.State) (checkpoint.Meta, *snapshotState, []keptState, error) {
	for {
		meta, r, err := store.Latest()
		if errors.Is(err, checkpoint.ErrNone) || errors.Is(err, checkpoint.ErrCorrupt) {
			sv := &snapshotState{manifest: &log.Manifest{}}
			kept := []keptState{{manifest: sv.manifest}}
			return checkpoint.Meta{}, sv, kept, keys.Empty()
		}
		if err != nil {
			return meta, nil, nil, err
		}
		sv, rest, err := readSnapshot(r, meta.Size)
		if err == nil {
			err = keys.Load(sv.chain, rest, meta.Index)
		}
		err = errors.Join(err, r.Close())
		if errors.Is(err, keyfile.ErrCorrupt) {
			if err := store.Quarantine(meta.ID(), err); err != nil {
				return meta, nil, nil, err
			}
			continue
		}
		if err != nil {
			return meta, nil, nil, fmt.Errorf("checkpoint %s: %w", meta.ID(), err)
		}
		kept := append(olderSnapshot(store), keptState{sv.manifest, sv.chain})
		return meta, sv, kept, nil
	}
}

// olderSnapshot returns the files of the previous checkpoint, or none if it is
// unreadable.
func olderSnapshot(store *checkpoint.Store) []keptState {
	list := store.List()
	if len(list) < 2 {
		return nil
	}
	meta, r, err := store.Read(list[1].ID())
	if err != nil {
		return nil
	}
	defer r.Close()
	sv, _, err := readSnapshot(r, meta.Size)
	if err != nil {
		return nil
	}
	return []keptState{{sv.manifest, sv.chain}}
}

// readSnapshot reads the state at the start of a payload. The returned reader continues
// with any inline KV data.
func readSnapshot(r io.Reader, size int64) (*snapshotState, *bufio.Reader, error) {
	br := bufio.NewReaderSize(io.LimitReader(r, size), 64<<10)
	version, err := br.ReadByte()
	if err != nil {
		return nil, nil, entry.Truncated(err)
	}
	if version != stateVersion {
		return nil, nil, fmt.Errorf("%w: state version %d, want %d", entry.ErrFormat, version, stateVersion)
	}
	state, err := readBytes(br, size)
	if err != nil {
		return nil, nil, err
	}
	sv, err := decodeSnapshot(state)
	if err != nil {
		return nil, nil, err
	}
	sv.chain, err = kvstate.ReadChain(br)
	return sv, br, err
}

// readBytes reads a length-prefixed byte string.
func readBytes(r *bufio.Reader, limit int64) ([]byte, error) {
	n, err := binary.ReadUvarint(r)
	if err != nil {
		return nil, entry.Truncated(err)
	}
	if n > uint64(limit) {
		return nil, fmt.Errorf("%w: %d bytes", entry.ErrFormat, n)
	}
	b := make([]byte, n)
	if _, err := io.ReadFull(r, b); err != nil {
		return nil, entry.Truncated(err)
	}
	return b, nil
}
