package node

import (
	"sync/atomic"
	"time"
)

const (
	// ampleSpace is more free space than a node can use up in ampleSpaceAge.
	ampleSpace    = 2 << 30
	ampleSpaceAge = 100 * time.Millisecond
)

// freeSpace reports the free space of a volume to frequent callers. While there is ample space it returns a cached
// reading, which saves a system call for each write. It is safe for concurrent use.
type freeSpace struct {
	measure func() (int64, error)
	ample   atomic.Pointer[spaceReading] // nil unless the last reading was ample
}

type spaceReading struct {
	at    time.Time
	bytes int64
}

func (f *freeSpace) bytes() (int64, error) {
	if r := f.ample.Load(); r != nil && time.Since(r.at) < ampleSpaceAge {
		return r.bytes, nil
	}
	free, err := f.measure()
	if err == nil && free >= ampleSpace {
		f.ample.Store(&spaceReading{time.Now(), free})
	} else {
		f.ample.Store(nil)
	}
	return free, err
}
