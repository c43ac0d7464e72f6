package store

import (
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// cpuSeconds returns the CPU time that the process has used.
func cpuSeconds() float64 {
	var u syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &u) // cannot fail with these arguments
	return time.Duration(u.Utime.Nano() + u.Stime.Nano()).Seconds()
}

// confirmTimes collects the latencies of publishes whose token is their start time.
type confirmTimes struct {
	pending sync.WaitGroup
	times   []time.Duration
}

func (c *confirmTimes) Flush() {}

func (c *confirmTimes) Completed(start uint64, _ kernel.Result) {
	c.times = append(c.times, time.Since(time.Unix(0, int64(start))))
	c.pending.Done()
}

// BenchmarkKVFleet creates, reads and deletes five small keys for each of TRIVIUM_SESSIONS
// sessions on a real disk, with a restart in between. It reports the CPU time of each phase, and
// the confirm latency of a publisher that sends 1,000 messages a second meanwhile.
func BenchmarkKVFleet(b *testing.B) {
	const perCommit, writers = 50, 4
	sessions := int(setting("TRIVIUM_SESSIONS", 100_000))
	key := func(kind, session int) []byte {
		return fmt.Appendf(nil, "%c/tenant/%02x/device-%07d", 'a'+kind, session*7919%256, session)
	}
	n := newNode(b, vfs.OS(), b.TempDir())
	var g *Replica
	open := func() {
		var err error
		n.kv, err = kv.Open(b.TempDir(), nil)
		must(b, err)
		g = n.open()
	}

	open()
	parts, _ := queue(b, g, 1, 1, kernel.RetainDay)
	phase := func(name string, work func(first int)) {
		before := cpuSeconds()
		var confirms confirmTimes
		var workers, publisher sync.WaitGroup
		done := make(chan struct{})
		publisher.Go(func() {
			for tick := time.Tick(time.Millisecond); ; {
				select {
				case <-done:
					return
				case <-tick:
					confirms.pending.Add(1)
					if err := g.Append(g.Targets(parts...), numbered(0), &confirms, uint64(time.Now().UnixNano())); err != nil {
						confirms.pending.Done()
						b.Error(err)
					}
				}
			}
		})

		for w := range writers {
			workers.Go(func() {
				for first := w * perCommit; first < sessions; first += writers * perCommit {
					work(first)
				}
			})
		}

		workers.Wait()
		close(done)
		publisher.Wait()
		confirms.pending.Wait()
		slices.Sort(confirms.times)
		b.ReportMetric(cpuSeconds()-before, name+"-cpu-s")
		b.ReportMetric(confirms.times[len(confirms.times)*99/100].Seconds()*1000, name+"-p99-ms")
		b.ReportMetric(confirms.times[len(confirms.times)-1].Seconds()*1000, name+"-max-ms")
	}

	write := func(first int, value func(session int) []byte) {
		var puts []kernel.KV
		for i := range 5 * perCommit {
			puts = append(puts, kernel.KV{Key: key(i%5, first+i/5), Value: value(first + i/5)})
		}
		if err := g.Put(b.Context(), puts); err != nil {
			b.Error(err)
		}
	}

	for b.Loop() {
		phase("create", func(first int) {
			write(first, func(session int) []byte { return fmt.Appendf(nil, "%040d", session*session) })
		})
		n.close(g)
		must(b, n.kv.Close())
		before := cpuSeconds()
		open()
		b.ReportMetric(cpuSeconds()-before, "start-cpu-s")
		phase("read", func(first int) { // a tenth of the sessions
			for session := first; session < first+perCommit/10; session++ {
				_, err := g.Get(key(0, session))
				if err == nil {
					err = g.Iterate(key(1, session), func(_, _ []byte) error { return nil })
				}
				if err != nil {
					b.Error(err)
				}
			}
		})
		phase("delete", func(first int) { write(first, func(int) []byte { return nil }) })
	}

	n.close(g)
	must(b, n.kv.Close())
}
