package log

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
)

// ManifestVersion is the version byte of an encoded manifest.
const ManifestVersion = 4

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
	Index uint64
	// Aborted is the index of the last merge or compaction step before Index that was aborted instead of installed, or
	// 0.
	Aborted    uint64
	Segments   []SegmentMeta
	Partitions []PartitionMeta
	// Superseded covers the runs in Segments that compaction has rewritten elsewhere. It is sorted by
	// partition and segment ID.
	Superseded []SupersededRange
	// Remote lists the segments in the object store by ID, including dead ones whose objects are
	// not deleted yet. AppendRemote encodes it.
	Remote []RemoteSegment
}

// partition returns the entry of a partition.
func (m *Manifest) partition(id uint64) (p PartitionMeta, ok bool) {
	i, ok := slices.BinarySearchFunc(m.Partitions, id, func(p PartitionMeta, id uint64) int { return cmp.Compare(p.ID, id) })
	if ok {
		p = m.Partitions[i]
	}
	return p, ok
}

// Append appends the encoded manifest to dst (docs/internals/formats/segment.md).
func (m *Manifest) Append(dst []byte) []byte {
	dst = slices.Grow(dst, manifestItem*(1+len(m.Segments)+len(m.Partitions)+len(m.Superseded)))
	dst = append(dst, ManifestVersion)
	dst = binary.BigEndian.AppendUint64(dst, m.Index)
	dst = binary.BigEndian.AppendUint64(dst, m.Aborted)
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
		dst = binary.BigEndian.AppendUint64(dst, r.Partition)
		dst = binary.BigEndian.AppendUint64(dst, r.First)
		dst = binary.BigEndian.AppendUint64(dst, r.Last)
	}
	return dst
}

// AppendRemote appends the encoded Remote list, which follows the manifest in a checkpoint. An
// empty list takes no bytes.
func (m *Manifest) AppendRemote(dst []byte) []byte {
	dst = slices.Grow(dst, remoteItem*len(m.Remote))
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
		meta := SegmentMeta{
			binary.BigEndian.Uint64(item),
			int64(binary.BigEndian.Uint64(item[8:])),
			binary.BigEndian.Uint64(item[16:]),
		}
		m.Remote = append(m.Remote, RemoteSegment{meta, [32]byte(item[manifestItem:])})
	}
	return nil
}

// Encoded sizes of list items.
const (
	manifestItem = 24 // a segment, a partition or a superseded range
	remoteItem   = manifestItem + 32
)

// DecodeManifest decodes the output of Append and returns the remaining bytes. It checks
// counts against the input size before it allocates.
func DecodeManifest(b []byte) (m *Manifest, rest []byte, err error) {
	if len(b) < 21 {
		return nil, nil, fmt.Errorf("%w: %d bytes", ErrManifest, len(b))
	}
	if b[0] != ManifestVersion {
		return nil, nil, fmt.Errorf("%w: version %d", ErrManifest, b[0])
	}

	m = &Manifest{Index: binary.BigEndian.Uint64(b[1:]), Aborted: binary.BigEndian.Uint64(b[9:])}
	b = b[17:]
	// The rest consists of three lists of the same shape: a count, and then three numbers for each item.
	items := func(add func(a, b, c uint64)) error {
		if len(b) < 4 {
			return fmt.Errorf("%w: truncated", ErrManifest)
		}

		n := int64(binary.BigEndian.Uint32(b))
		b = b[4:]
		if n*manifestItem > int64(len(b)) {
			return fmt.Errorf("%w: %d items in %d bytes", ErrManifest, n, len(b))
		}

		for range n {
			add(binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:]), binary.BigEndian.Uint64(b[16:]))
			b = b[manifestItem:]
		}
		return nil
	}

	err = items(func(id, size, sum uint64) { m.Segments = append(m.Segments, SegmentMeta{id, int64(size), sum}) })
	if err != nil {
		return nil, nil, err
	}

	err = items(func(id, start, end uint64) {
		m.Partitions = append(m.Partitions, PartitionMeta{id, int64(start), int64(end)})
	})
	if err != nil {
		return nil, nil, err
	}

	err = items(func(partition, first, last uint64) {
		m.Superseded = append(m.Superseded, SupersededRange{partition, first, last})
	})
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

	for i, r := range m.Superseded {
		ascending := i == 0 || cmp.Or(cmp.Compare(m.Superseded[i-1].Partition, r.Partition),
			cmp.Compare(m.Superseded[i-1].Last, r.First)) < 0
		if !ascending || r.Last < r.First {
			return fmt.Errorf("%w: superseded segments %x to %x of partition %d", ErrManifest, r.First, r.Last, r.Partition)
		}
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
