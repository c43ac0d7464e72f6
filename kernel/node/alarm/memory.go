package alarm

import (
	"runtime"
	"runtime/metrics"
	"time"
)

const (
	// MemoryInterval is how often memory use is checked.
	MemoryInterval = 100 * time.Millisecond
	// Percentages of the limit at which the live heap raises and clears the alarm. Above
	// about 50 percent the garbage collector runs increasingly often.
	memoryHigh, memoryLow = 70, 60
	// memoryFull is the percentage of the limit allowed including garbage. More means that
	// the collector is falling behind.
	memoryFull = 108
	// gcRest is the pause between forced collections, as a multiple of their duration.
	gcRest = 10
)

// memoryUse holds runtime memory figures in bytes.
type memoryUse struct {
	live   int64 // found in use by the last collection
	total  int64 // taken from the system and not given back
	cycles uint64
}

// MemoryGauge watches the memory in use against the limit. It is for one
// goroutine.
type MemoryGauge struct {
	limit   int64 // 0 = none
	read    func() memoryUse
	collect func()
	now     func() time.Time

	on    bool
	last  uint64    // GC cycles at the last check
	after time.Time // earliest time for the next forced collection
}

// NewMemoryGauge returns a gauge for a limit in bytes; 0 disables it.
func NewMemoryGauge(limit int64) *MemoryGauge {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/cycles/total:gc-cycles"},
	}
	return &MemoryGauge{limit: limit, collect: runtime.GC, now: time.Now, read: func() memoryUse {
		metrics.Read(samples)
		n := func(i int) uint64 { return samples[i].Value.Uint64() }
		return memoryUse{live: int64(n(0)), total: int64(n(1) - n(2)), cycles: n(3)}
	}}
}

// Check raises or clears the memory alarm. While the alarm is on it forces collections,
// because an idle process would never notice freed memory.
func (m *MemoryGauge) Check(a *Monitor) {
	if m.limit <= 0 {
		return
	}
	use := m.read()
	if m.on && use.cycles == m.last && !m.now().Before(m.after) {
		begin := m.now()
		m.collect()
		end := m.now()
		m.after = end.Add(gcRest * end.Sub(begin))
		use = m.read()
	}
	m.last = use.cycles
	percent := m.limit / 100
	switch {
	case !m.on && (use.live >= memoryHigh*percent || use.total >= memoryFull*percent):
		m.on = true
		a.SetMemory(true, use.over(memoryHigh*percent), m.limit)
	case m.on && use.live < memoryLow*percent && use.total < memoryFull*percent:
		m.on = false
		a.SetMemory(false, use.live, m.limit)
	case m.on:
		a.used.Store(use.over(memoryLow * percent))
	}
}

// over returns the figure to report: the live heap if it exceeds mark, otherwise the
// total.
func (u memoryUse) over(mark int64) int64 {
	if u.live < mark {
		return u.total
	}
	return u.live
}
