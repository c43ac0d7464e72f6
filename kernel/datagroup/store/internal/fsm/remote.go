package fsm

import (
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/entry"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/storepb"
	"github.com/trivium-mq/trivium/storage/log"
)

// AddRemoteCommand records that a segment is in the object store.
func AddRemoteCommand(r log.RemoteSegment) []byte {
	return encodeCommand(cmdAddRemote, &storepb.AddRemote{Segment: r.ID, Size: r.Size, Checksum: r.Checksum, Sha256: r.SHA256[:]})
}

// ForgetRemoteCommand allows the deletion of the objects of dead segments.
func ForgetRemoteCommand(ids []uint64) []byte {
	return encodeCommand(cmdForgetRemote, &storepb.ForgetRemote{Segments: ids})
}

func (m *Machine) addRemote(d *entry.Decoder) {
	var c storepb.AddRemote
	decodeCommand(d, &c)
	r := log.RemoteSegment{SegmentMeta: log.SegmentMeta{ID: c.Segment, Size: c.Size, Checksum: c.Checksum}}
	if len(c.Sha256) != len(r.SHA256) || c.Size <= 0 {
		d.Fail("malformed remote segment")
	}
	if d.Err() == nil {
		copy(r.SHA256[:], c.Sha256)
		m.log.AddRemote(r)
	}
}

func (m *Machine) forgetRemote(d *entry.Decoder) {
	var c storepb.ForgetRemote
	decodeCommand(d, &c)
	if d.Err() == nil {
		m.log.ForgetRemote(c.Segments...)
	}
}

// IsCompacted reports whether a partition is compacted by key.
func (tb *table) IsCompacted(id PartitionID) bool {
	tb.mu.RLock()
	defer tb.mu.RUnlock()
	_, ok := tb.compacted[id]
	return ok
}
