package placement

import (
	"github.com/trivium-mq/trivium/kernel/placement/internal/snapshot"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Inspection is the result of Inspect.
type Inspection = snapshot.Inspection

// BadSegment is a segment that the checkpoint names and that is missing or corrupt.
type BadSegment = snapshot.BadSegment

// LostRange is a range of a partition in which some offsets cannot be read.
type LostRange = snapshot.LostRange

// Inspect checks a stopped group. It reads the checkpoints and KV files under dir,
// setting corrupt ones aside, and verifies the segments against the newest intact
// checkpoint without changing them.
func Inspect(fsys vfs.FS, dir, segments string) (*Inspection, error) {
	return snapshot.Inspect(fsys, dir, segments, partitionNames)
}

// partitionNames maps a checkpoint's partition IDs to topics and indexes.
func partitionNames(sv *snapshot.State) (map[uint64]LostRange, error) {
	names := make(map[uint64]LostRange)
	if sv.Tables == nil {
		return names, nil
	}
	records := log.NewVolatile()
	for _, p := range sv.Manifest.Partitions {
		if _, err := records.Create(p.ID, p.Start); err != nil {
			return nil, err
		}
	}
	g := newGroup(Config{Shards: 1})
	m := g.fsm
	m.log = records
	if err := m.restore(sv); err != nil {
		return nil, err
	}
	for _, t := range m.topicInfos() {
		for _, p := range t.Partitions {
			names[uint64(p.ID)] = LostRange{Topic: t.ID, Partition: p.Index}
		}
	}
	return names, records.Close()
}
