package placement

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/sharegroup"
	slog "github.com/trivium-mq/trivium/storage/log"
)

// stateVersion is the version of a checkpoint's payload: the state machine, all windows,
// the log manifest and the KV file list. See docs/formats/entry.md.
const stateVersion = 4

// pendingSnapshot is a flush whose checkpoint is not written yet.
type pendingSnapshot struct {
	index   uint64
	bytes   int64 // log bytes since the previous flush
	plan    *slog.Plan
	fsm     *fsmSnapshot
	windows [][]windowState
	compact bool         // a segment compaction, without a checkpoint
	ids     []uint64     // segments to compact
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
	bytes := m.sinceSeal.Swap(0)
	m.nextSeal = m.sealBytes
	if m.sealer == nil {
		return
	}
	c := &pendingSnapshot{
		index: m.entry.Index, bytes: bytes, plan: m.log.Capture(m.entry.Index), fsm: m.snapshot(),
		windows: make([][]windowState, len(m.shards)), ready: m.sealer.post,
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
	manifest *slog.Manifest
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
	m, rest, err := slog.DecodeManifest(manifest)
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
	m.time = d.Varint()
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
		id, spec := PartitionID(d.Uvarint()), PartitionSpec{Index: int32(d.Int(1<<31 - 1)), Retention: decodeRetention(d)}
		if t.shard == nil {
			t.shard = m.shards[uint64(id)%uint64(len(m.shards))]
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
		spec := decodeGroupSpec(d)
		if d.Err == nil {
			m.addGroup(t, id, spec, revision)
		}
	}
}
