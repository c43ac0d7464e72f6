package log

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
)

// ManifestVersion is the version byte of an encoded manifest.
const ManifestVersion = 2

// ErrManifest is returned for a malformed manifest or one of an unknown version.
var ErrManifest = errors.New("log: invalid manifest")

// SegmentMeta identifies a segment file and its content.
type SegmentMeta struct {
	ID       uint64 // log index of the command that created it
	Size     int64  // bytes
	Checksum uint64 // XXH64, as segment.File.Checksum
}

// PartitionMeta holds the offset range of a partition.
type PartitionMeta struct {
	ID         uint64
	Start, End int64
}

// Manifest is the state of the log at one log index, as stored in a checkpoint. All live
// records up to that index are in the listed segments. Partitions are sorted by ID,
// segments by content, oldest first.
type Manifest struct {
	Index      uint64
	Segments   []SegmentMeta
	Partitions []PartitionMeta
	// Superseded lists the runs in Segments that compaction has rewritten elsewhere.
	Superseded []RunID
	// Remote lists the segments in the object store by ID, including dead ones whose objects are
	// not deleted yet. AppendRemote encodes it.
	Remote []RemoteSegment
}

// RunID identifies the run of a partition in a segment.
type RunID struct{ Segment, Partition uint64 }

// Append appends the encoded manifest to dst (docs/internals/formats/segment.md).
func (m *Manifest) Append(dst []byte) []byte {
	dst = append(dst, ManifestVersion)
	dst = binary.BigEndian.AppendUint64(dst, m.Index)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(m.Segments)))
	for _, s := range m.Segments {
		dst = binary.BigEndian.AppendUint64(dst, s.ID)
		dst = binary.BigEndian.AppendUint64(dst, uint64(s.Size))
		dst = binary.BigEndian.AppendUint64(dst, s.Checksum)
	}

	dst = binary.BigEndian.AppendUint32(dst, uint32(len(m.Partitions)))
	for _, p := range m.Partitions {
		dst = binary.BigEndian.AppendUint64(dst, p.ID)
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.Start))
		dst = binary.BigEndian.AppendUint64(dst, uint64(p.End))
	}

	dst = binary.BigEndian.AppendUint32(dst, uint32(len(m.Superseded)))
	for _, r := range m.Superseded {
		dst = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, r.Segment), r.Partition)
	}
	return dst
}

// AppendRemote appends the encoded Remote list, which follows the manifest in a checkpoint. An
// empty list takes no bytes.
func (m *Manifest) AppendRemote(dst []byte) []byte {
	for _, r := range m.Remote {
		dst = binary.BigEndian.AppendUint64(dst, r.ID)
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.Size))
		dst = binary.BigEndian.AppendUint64(dst, r.Checksum)
		dst = append(dst, r.SHA256[:]...)
	}
	return dst
}

// DecodeRemote sets Remote from the output of AppendRemote.
func (m *Manifest) DecodeRemote(b []byte) error {
	if len(b)%remoteItem != 0 {
		return fmt.Errorf("%w: %d bytes of remote segments", ErrManifest, len(b))
	}
	for item := range slices.Chunk(b, remoteItem) {
		meta := SegmentMeta{binary.BigEndian.Uint64(item), int64(binary.BigEndian.Uint64(item[8:])), binary.BigEndian.Uint64(item[16:])}
		m.Remote = append(m.Remote, RemoteSegment{meta, [32]byte(item[manifestItem:])})
	}
	return nil
}

// Encoded sizes of list items.
const (
	manifestItem = 24 // a segment or a partition
	runIDSize    = 16
	remoteItem   = manifestItem + 32
)

// DecodeManifest decodes the output of Append and returns the remaining bytes. It checks
// counts against the input size before it allocates.
func DecodeManifest(b []byte) (m *Manifest, rest []byte, err error) {
	if len(b) < 13 {
		return nil, nil, fmt.Errorf("%w: %d bytes", ErrManifest, len(b))
	}
	if b[0] != ManifestVersion {
		return nil, nil, fmt.Errorf("%w: version %d", ErrManifest, b[0])
	}

	m = &Manifest{Index: binary.BigEndian.Uint64(b[1:])}
	b = b[9:]
	items := func(size int64, add func(a, b, c uint64)) error {
		if len(b) < 4 {
			return fmt.Errorf("%w: truncated", ErrManifest)
		}

		n := int64(binary.BigEndian.Uint32(b))
		b = b[4:]
		if n*size > int64(len(b)) {
			return fmt.Errorf("%w: %d items in %d bytes", ErrManifest, n, len(b))
		}

		for range n {
			var item [manifestItem]byte
			b = b[copy(item[:size], b):]
			add(binary.BigEndian.Uint64(item[:]), binary.BigEndian.Uint64(item[8:]), binary.BigEndian.Uint64(item[16:]))
		}
		return nil
	}

	err = items(manifestItem, func(id, size, sum uint64) { m.Segments = append(m.Segments, SegmentMeta{id, int64(size), sum}) })
	if err != nil {
		return nil, nil, err
	}

	err = items(manifestItem, func(id, start, end uint64) {
		m.Partitions = append(m.Partitions, PartitionMeta{id, int64(start), int64(end)})
	})
	if err != nil {
		return nil, nil, err
	}

	err = items(runIDSize, func(segment, partition, _ uint64) { m.Superseded = append(m.Superseded, RunID{segment, partition}) })
	if err != nil {
		return nil, nil, err
	}
	return m, b, m.check()
}

func (m *Manifest) check() error {
	for i, p := range m.Partitions {
		if p.Start < 0 || p.End < p.Start || p.End == math.MaxInt64 || (i > 0 && p.ID <= m.Partitions[i-1].ID) {
			return fmt.Errorf("%w: partition %d, [%d, %d)", ErrManifest, p.ID, p.Start, p.End)
		}
	}
	seen := make(map[uint64]bool, len(m.Segments))
	for _, s := range m.Segments {
		if seen[s.ID] || s.Size <= 0 {
			return fmt.Errorf("%w: segment %x", ErrManifest, s.ID)
		}
		seen[s.ID] = true
	}
	return nil
}

func sortPartitions(ps []PartitionMeta) {
	slices.SortFunc(ps, func(a, b PartitionMeta) int {
		if a.ID < b.ID {
			return -1
		}
		return 1
	})
}
