package listener

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
)

func TestLongWritesToManyClientsDoNotDelayOtherGoroutines(t *testing.T) {
	// With one processor no part is written while the operating system suspends this goroutine.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))

	const partsPerWriter = 50
	writers := 50 * cap(runnableWriters)

	var written atomic.Int64
	var group sync.WaitGroup
	for range writers {
		group.Go(func() {
			for range partsPerWriter {
				written.Add(1)
				Yield()
			}
		})
	}

	var waits []int64 // parts written between two turns of this goroutine
	for before := int64(0); before < int64(writers*partsPerWriter); {
		runtime.Gosched()
		now := written.Load()
		if now > before {
			waits = append(waits, now-before)
		}
		before = now
	}
	group.Wait()

	slices.Sort(waits)
	if got, want := waits[len(waits)/2], int64(4*cap(runnableWriters)); got > want {
		t.Errorf("median of the parts that %d writers sent between two turns of another goroutine: got %d, want at most %d",
			writers, got, want)
	}
}
