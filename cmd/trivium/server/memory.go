package server

import (
	"context"
	"io/fs"
	"math"
	"os"
	"path"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
)

// limitMemory sets the Go runtime's memory limit and returns it in bytes, or 0 if there is
// none. A positive configured value wins over GOMEMLIMIT. The default is three quarters of
// the available memory, which leaves the rest to the page cache.
func limitMemory(configured int64) int64 {
	if configured > 0 {
		debug.SetMemoryLimit(configured)
	} else if os.Getenv("GOMEMLIMIT") == "" {
		if available := availableMemory(os.DirFS("/")); available > 0 {
			debug.SetMemoryLimit(available / 4 * 3)
		}
	}
	limit := debug.SetMemoryLimit(-1) // a negative value only reads the limit
	if limit == math.MaxInt64 {
		return 0
	}
	return limit
}

// availableMemory returns the smaller of the machine's memory and the process's cgroup
// limits, or 0 if they are unknown. memory.high, which is systemd's MemoryHigh=, counts as a limit, because the kernel
// throttles a process above it.
func availableMemory(root fs.FS) int64 {
	least := int64(math.MaxInt64)
	take := func(n int64) {
		if n > 0 {
			least = min(least, n)
		}
	}

	for line := range lines(root, "proc/meminfo") {
		if f := strings.Fields(line); len(f) == 3 && f[0] == "MemTotal:" {
			take(number(f[1]) * 1024)
		}
	}

	for line := range lines(root, "proc/self/cgroup") {
		f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3) // cgroups(7): number:controllers:path
		if len(f) != 3 {
			continue
		}

		base, files := "sys/fs/cgroup", []string{"memory.max", "memory.high"}
		if f[1] == "memory" { // version 1
			base, files = "sys/fs/cgroup/memory", []string{"memory.limit_in_bytes"}
		} else if f[1] != "" {
			continue
		}

		for dir := path.Clean("/" + f[2]); ; dir = path.Dir(dir) {
			for _, file := range files {
				for line := range lines(root, path.Join(base, dir, file)) {
					take(number(line))
				}
			}
			if dir == "/" {
				break
			}
		}
	}

	if least == math.MaxInt64 {
		return 0
	}
	return least
}

// lines yields the lines of a file, none if it cannot be read.
func lines(root fs.FS, name string) func(yield func(string) bool) {
	b, err := fs.ReadFile(root, name)
	if err != nil {
		return func(func(string) bool) {}
	}
	return strings.Lines(string(b))
}

// number parses a line as an integer. It returns 0 for anything else, such as "max".
func number(line string) int64 {
	n, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
	if err != nil || n > math.MaxInt64/1024 {
		return 0 // cgroup v1 reports "no limit" as about 2^63
	}
	return n
}

const (
	// trimCheck is how often the allocation rate is sampled.
	trimCheck = 2 * time.Second
	// trimQuiet is the allocation per sample, in bytes, below which the process is idle.
	trimQuiet = 1 << 20
	// trimAfter is how many bytes must have been allocated since memory was last returned to the operating system
	// before it is returned again.
	trimAfter = 64 << 20
)

// trimWhenIdle returns garbage to the operating system when the process becomes idle after
// a burst of allocation, such as a reconnect storm. The runtime would keep it for minutes.
// It runs until ctx is done.
func trimWhenIdle(ctx context.Context) {
	tick := beat.NewTicker(trimCheck)
	defer tick.Stop()

	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	var previous, trimmed uint64
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		metrics.Read(sample)
		allocated := sample[0].Value.Uint64()
		if allocated-previous < trimQuiet && allocated-trimmed >= trimAfter {
			debug.FreeOSMemory()
			trimmed = allocated
		}
		previous = allocated
	}
}
