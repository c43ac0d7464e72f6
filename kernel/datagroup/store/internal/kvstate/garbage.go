package kvstate

import "github.com/trivium-mq/trivium/storage/kv"

// A deletion adds only its key to a delta, so the deleted value stays in the chain until the next base. The state therefore
// estimates how much of the chain is garbage, and writes a base once that is half. The estimate only decides when
// a replica rewrites its own files, so replicas need not agree on it.

// MinGarbage is the number of bytes in KV files below which freeing them is not worth a checkpoint.
const MinGarbage = 4 << 20

// entryOverhead is a generous estimate of the bytes that a KV file adds to a key and its value.
const entryOverhead = 16

// Garbage returns the bytes that the next checkpoint would free by writing a base. It returns 0 if less than half of
// the chain is garbage, or if the disk has no room for the base. It does not wait for a checkpoint. s may be nil.
func (s *State) Garbage() int64 {
	if s == nil {
		return 0
	}

	size := s.chainBytes.Load()
	garbage := min(s.garbage.Load(), size)
	if garbage < max(size/2, MinGarbage) || !s.hasRoomForBase() {
		return 0
	}
	return garbage
}

// hasRoomForBase reports whether a base would leave the disk usable. The old chain stays until two later checkpoints
// exist, so a base that fills the disk would stop the very deletions that free it.
func (s *State) hasRoomForBase() bool {
	live := s.chainBytes.Load() - s.garbage.Load()
	if live < MinGarbage {
		return true
	}
	free, err := s.fs.Free(s.Dir)
	return err != nil || free-live >= min(live, kv.MinFreeBytes)
}
