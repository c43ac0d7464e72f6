// Package collector tunes Go's garbage collector for the broker, and for commands that move many messages.
package collector

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// By default (GOGC=100), Go lets the heap grow to twice its live size between garbage collections. Under an ordinary
// load, collections are seconds apart, so halving that headroom saves memory at almost no CPU cost. At full rate, the
// same saving would cost throughput. This file therefore keeps GOGC, called the target here, at the lowest value at
// which the collector's share of CPU time stays within collectorShare.
const (
	// collectorShare is the collector's fraction of the total CPU time above which the target is raised.
	collectorShare = 0.02
	// The target, in percent of the live heap, stays between lowestTarget and highestTarget. For a small heap it may
	// rise further, until the headroom is smallHeadroom bytes, because the cost of a collection hardly depends on the
	// size of the cached messages.
	lowestTarget  = 50
	highestTarget = 100
	smallHeadroom = 48 << 20
	// targetStep keeps the target from changing after each collection, because a change stops all goroutines.
	targetStep = 25
)

// Tune adjusts the garbage collector's target after each collection until ctx is done. It does
// nothing if the user has set GOGC.
func Tune(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}

	t := &collectorTuner{ctx: ctx, target: lowestTarget, sampledAt: time.Now()}
	debug.SetGCPercent(t.target)
	t.awaitCollection()
}

// collectorTuner is the state of Tune. Only one call of adjust is pending at a time.
type collectorTuner struct {
	ctx       context.Context
	target    int
	sampledAt time.Time
	spent     float64 // the collector's CPU seconds until sampledAt
}

// awaitCollection makes the runtime call adjust after the next collection.
func (t *collectorTuner) awaitCollection() {
	runtime.AddCleanup(new(*byte), (*collectorTuner).adjust, t)
}

func (t *collectorTuner) adjust() {
	if t.ctx.Err() != nil {
		return
	}
	defer t.awaitCollection()

	samples := []metrics.Sample{
		{Name: "/cpu/classes/gc/total:cpu-seconds"}, {
			Name: "/cpu/classes/gc/mark/idle:cpu-seconds",
		}, {Name: "/gc/heap/live:bytes"},
	}
	metrics.Read(samples)
	now := time.Now()
	spent := samples[0].Value.Float64() - samples[1].Value.Float64() // marking on idle processors is free, so it is not counted
	share := (spent - t.spent) / (now.Sub(t.sampledAt).Seconds() * float64(runtime.GOMAXPROCS(0)))
	t.spent, t.sampledAt = spent, now

	if target := nextTarget(t.target, share, samples[2].Value.Uint64()); target != t.target {
		t.target = target
		debug.SetGCPercent(target)
	}
}

// nextTarget returns the target for the next cycle. share is the collector's fraction of the CPU time in the last
// cycle, and live is the live heap in bytes. The calculation assumes that share is inversely proportional to the
// target.
func nextTarget(target int, share float64, live uint64) int {
	needed := float64(target) * share / collectorShare
	switch {
	case needed > float64(target):
		target += targetStep
	case needed < float64(target-targetStep):
		target -= targetStep
	}

	highest := max(highestTarget, int(100*smallHeadroom/max(live, 1))/targetStep*targetStep)
	return min(max(target, lowestTarget), highest)
}
