// Package soak checks that a broker's resource use levels off while clients
// create and remove state. Run it with `make soak`.
package soak

import (
	"flag"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var duration = flag.Duration("duration", 0, "length of the soak test; 0 skips it")

const (
	roundInterval = 100 * time.Millisecond

	// minRounds is the shortest run whose first third fills the caches and the
	// write-ahead log. Shorter runs only check that the workload succeeds.
	minRounds = 3000

	mib = 1 << 20
)

// resource is one measured quantity.
type resource struct {
	name  string
	read  func() float64
	slack float64 // growth that is tolerated as noise
	// level reduces samples to one figure that is independent of the phase of
	// garbage collection, compaction and log rotation.
	level   func([]float64) float64
	samples []float64
}

func resources(t *testing.T, b *harness.Broker) []*resource {
	low, peak := slices.Min[[]float64], slices.Max[[]float64]
	disk := func(dir string) func() float64 {
		return func() float64 { return dirSize(filepath.Join(b.Dir, dir)) / mib }
	}
	gauge := func(name string, unit float64) func() float64 {
		return func() float64 { return b.Metric(t, name) / unit }
	}

	// Garbage and the log cache, which has a fixed limit, are left out because they vary between samples.
	liveHeap := func() float64 {
		b.API().Must(t, "GET", "/debug/pprof/heap?gc=1", nil)
		return (b.Metric(t, "go_memstats_heap_alloc_bytes") - b.Metric(t, "trivium_log_cache_bytes")) / mib
	}

	return []*resource{
		{name: "wal/ MiB", read: disk("wal"), level: peak, slack: 65}, // one file
		{name: "kv/ MiB", read: disk("kv"), level: low, slack: 12},
		{name: "group-1/ MiB", read: disk("group-1"), level: low, slack: 12},
		{name: "catalog/ MiB", read: disk("catalog"), level: low, slack: 0.5},
		{name: "heap MiB", read: liveHeap, level: low, slack: 8},
		{name: "resident MiB", read: gauge("process_resident_memory_bytes", mib), level: low, slack: 32},
		{name: "goroutines", read: gauge("go_goroutines", 1), level: low, slack: 5},
		{name: "open files", read: gauge("process_open_fds", 1), level: low, slack: 8},
	}
}

// TestSoak runs the workload for the given -duration and compares the
// last third of the run with the middle third.
func TestSoak(t *testing.T) {
	if *duration == 0 {
		t.Skip("-duration is not set; run make soak")
	}
	b := harness.Start(t)
	w, measured := newWorkload(t, b), resources(t, b)

	// The amount of work is fixed, so a slow machine takes longer but tests the same.
	rounds := int(*duration / roundInterval)
	start := time.Now()
	pace := time.Tick(roundInterval)
	for round := range rounds {
		<-pace
		w.run(round)
		if round%10 != 0 {
			continue
		}
		var line strings.Builder
		for _, r := range measured {
			v := r.read()
			r.samples = append(r.samples, v)
			fmt.Fprintf(&line, ", %s %.0f", r.name, v)
		}

		if round%200 == 0 {
			t.Logf("%v: round %d%s", time.Since(start).Round(time.Second), round, &line)
		}
	}

	if code := b.Stop(); code != 0 {
		t.Errorf("broker exit code = %d, want 0", code)
	}

	if rounds < minRounds {
		t.Skipf("the workload succeeded; checking growth takes at least %v", minRounds*roundInterval)
	}
	for _, r := range measured {
		third := len(r.samples) / 3
		middle, last := r.level(r.samples[third:2*third]), r.level(r.samples[2*third:])
		t.Logf("%s: %.1f in the middle third, %.1f in the last", r.name, middle, last)
		if last-middle > r.slack {
			t.Errorf("%s grew by %.1f, want at most %.1f", r.name, last-middle, r.slack)
		}
	}
}

// dirSize returns the bytes of the files below dir, skipping those that vanish.
func dirSize(dir string) (size float64) {
	_ = filepath.Walk(dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += float64(info.Size())
		}
		return nil
	})
	return size
}
