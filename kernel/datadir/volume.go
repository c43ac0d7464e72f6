package datadir

import (
	"github.com/trivium-mq/trivium/storage/vfs"
)

// The log takes disk in files that are reserved ahead, and gives it back by
// seals. On a small volume both are smaller, so that one of each still fits
// below the floor at which publishers are refused.
const (
	MaxLogUnit = 64 << 20
	minLogUnit = 32 << 20 // the largest record and its company fit
	logUnits   = 16       // of a volume
)

// logUnit returns the bytes of a file of the write-ahead log, and of log between
// two seals, on the volume of dir.
func LogUnit(fsys vfs.FS, dir string) int64 {
	capacity, err := fsys.Capacity(dir)
	if err != nil {
		return MaxLogUnit
	}
	return min(max(capacity/logUnits, minLogUnit), MaxLogUnit)
}
