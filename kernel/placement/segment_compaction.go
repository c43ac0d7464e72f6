package placement

import (
	"encoding/binary"

	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
	"github.com/trivium-mq/trivium/kernel/placement/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/log"
)

func mergeCommand(ids []uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdMerge}, uint64(len(ids)))
	for _, id := range ids {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	return b
}

// merge starts a segment compaction at the end of the entry; see startFiles.
func (m *fsm) merge(d *entry.Decoder) {
	ids := make([]uint64, 0, snapshot.MaxMerge)
	for n := d.Int(snapshot.MaxMerge); n > 0 && d.Err == nil; n-- {
		ids = append(ids, d.Uint64())
	}
	if d.Err == nil {
		m.mergeDue = ids
	}
}

// startMerge queues the segment or key compaction that this entry has planned.
func (m *fsm) startMerge(plan *log.Plan, ids []uint64, keyed PartitionID) {
	job := m.snapshots.NewMerge(m.entry.Index, plan, ids, keyed, len(m.shards))
	// Pass through the shards like a flush does, to stay ordered after earlier flushes.
	for _, s := range m.shards {
		m.emit(s, event{kind: evCall, call: job.Reached})
	}
	m.landed = append(m.landed, task{call: job.Reached})
}
