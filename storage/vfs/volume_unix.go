//go:build linux || darwin

package vfs

import (
	"errors"
	"math"

	"golang.org/x/sys/unix"
)

// volume returns the available and total bytes of the volume that holds dir.
func volume(dir string) (free, size int64, err error) {
	var st unix.Statfs_t
	for {
		err := unix.Statfs(dir, &st)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		block := max(int64(st.Bsize), 1)
		maxBlocks := uint64(math.MaxInt64 / block)
		return int64(min(st.Bavail, maxBlocks)) * block, int64(min(st.Blocks, maxBlocks)) * block, err
	}
}
