package datadir

import (
	"github.com/trivium-mq/trivium/storage/vfs"
)

// WAL files are preallocated, and flushes free them. On a small volume both the file
// size and the flush interval shrink, so that one of each fits within the disk alarm
// threshold.
const (
	MaxLogUnit = 64 << 20
	minLogUnit = 32 << 20 // fits an entry with the largest record
	logUnits   = 16       // units per volume
)

// LogUnit returns the WAL file size and flush interval, in bytes, for dir's volume.
func LogUnit(fsys vfs.FS, dir string) int64 {
	capacity, err := fsys.Capacity(dir)
	if err != nil {
		return MaxLogUnit
	}
	return min(max(capacity/logUnits, minLogUnit), MaxLogUnit)
}
