package record

import "encoding/binary"

// Marker is the control record that ends a producer's transaction in a partition (KIP-98).
type Marker struct {
	ProducerID       int64
	ProducerEpoch    int16
	Commit           bool
	CoordinatorEpoch int32
	Timestamp        int64 // ms
}

// The key of a marker is a version and a type, and its value a version and the coordinator epoch.
const (
	markerKeySize   = 2 + 2
	markerValueSize = 2 + 4
	markerAbort     = 0
	markerCommit    = 1
)

// Batch returns the marker as a new control batch.
func (m Marker) Batch() []byte {
	key := make([]byte, markerKeySize)
	if m.Commit {
		binary.BigEndian.PutUint16(key[2:], markerCommit)
	}
	value := make([]byte, markerValueSize)
	binary.BigEndian.PutUint32(value[2:], uint32(m.CoordinatorEpoch))
	var b Builder
	b.SetAttributes(AttrTransactional | AttrControl)
	b.SetProducer(m.ProducerID, m.ProducerEpoch, -1)
	b.Append(&Record{Key: key, Value: value, Timestamp: m.Timestamp})
	return b.Bytes()
}

// ParseMarker returns the marker in a batch that passed Split. ok is false if it holds none.
func ParseMarker(batch []byte) (_ Marker, ok bool) {
	var it Iter
	if !IsControl(batch) || LastOffsetDelta(batch) != 0 || it.Reset(batch, nil) != nil || !it.Next() {
		return Marker{}, false
	}

	v := it.View()
	if len(v.Key) != markerKeySize || len(v.Value) != markerValueSize {
		return Marker{}, false
	}

	kind := binary.BigEndian.Uint16(v.Key[2:])
	return Marker{
		ProducerID:       ProducerID(batch),
		ProducerEpoch:    ProducerEpoch(batch),
		Commit:           kind == markerCommit,
		CoordinatorEpoch: int32(binary.BigEndian.Uint32(v.Value[2:])),
		Timestamp:        v.Timestamp,
	}, kind == markerCommit || kind == markerAbort
}

// IsTransactional reports whether the batch belongs to a transaction, as its records or its marker.
func IsTransactional(batch []byte) bool { return Attributes(batch)&AttrTransactional != 0 }
