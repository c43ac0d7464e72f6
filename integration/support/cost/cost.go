// Package cost checks that the work of a decoder is proportional to its input, for fuzz targets.
package cost

import (
	"runtime"
	"runtime/metrics"
	"syscall"
	"testing"
	"time"
)

// What any input may cost.
const (
	fixedBytes = 64 << 10
	fixedTime  = 20 * time.Millisecond
)

// timePerByte is the CPU time that a byte of input may cost. It leaves room for the instrumentation of a
// fuzzer and for the race detector.
const timePerByte = 5 * time.Microsecond

// attempts is how often a result beyond a limit is measured. The counters are those of the process, so they
// include the work of its other goroutines.
const attempts = 5

// Check fails the test if decode allocates more than bytesPerByte for each of size bytes of input, or if
// its CPU time is out of proportion. It may call decode several times, and must not run in parallel with
// other tests.
func Check(t testing.TB, size, bytesPerByte int, decode func()) {
	t.Helper()
	mostBytes := uint64(fixedBytes + size*bytesPerByte)
	mostTime := fixedTime + time.Duration(size)*timePerByte

	bytes, took := measure(t, decode, roughlyAllocated)
	for i := 1; i < attempts && (bytes > mostBytes || took > mostTime); i++ {
		nextBytes, nextTook := measure(t, decode, exactlyAllocated)
		bytes, took = min(bytes, nextBytes), min(took, nextTook)
	}

	if bytes > mostBytes {
		t.Fatalf("memory for %d bytes of input: got %d bytes, want at most %d", size, bytes, mostBytes)
	}
	if took > mostTime {
		t.Fatalf("CPU time for %d bytes of input: got %v, want at most %v", size, took, mostTime)
	}
}

func measure(t testing.TB, fn func(), allocated func() uint64) (bytes uint64, took time.Duration) {
	bytes, took = allocated(), cpuTime(t)
	fn()
	took = cpuTime(t) - took
	return allocated() - bytes, took
}

// roughlyAllocated counts small objects late, but does not stop the world.
func roughlyAllocated() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func exactlyAllocated() uint64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.TotalAlloc
}

func cpuTime(t testing.TB) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
