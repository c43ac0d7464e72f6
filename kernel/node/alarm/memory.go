package alarm

import (
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/account"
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
	// refusalInterval is the least time between two reports of refusals.
	refusalInterval = 5 * time.Second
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
	// Accounts, unless it is nil, is told the size of the heap.
	Accounts *account.Ledger

	limit   int64 // 0 = none
	read    func() memoryUse
	collect func()
	now     func() time.Time

	on       bool
	last     uint64    // GC cycles at the last check
	reported time.Time // when a refusal was last logged
	after    time.Time // earliest time for the next forced collection
}

// NewMemoryGauge returns a gauge for a limit in bytes; 0 disables it.
func NewMemoryGauge(limit int64) *MemoryGauge {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"}, {Name: "/gc/cycles/total:gc-cycles"},
	}
	return &MemoryGauge{
		limit:   limit,
		collect: runtime.GC,
		now:     time.Now,
		read: func() memoryUse {
			metrics.Read(samples)
			n := func(i int) uint64 { return samples[i].Value.Uint64() }
			return memoryUse{live: int64(n(0)), total: int64(n(1) - n(2)), cycles: n(3)}
		},
	}
}

// Check raises or clears the memory alarm. While the alarm is on, or tenants are refused or slowed,
// it forces collections, because an idle process would never notice freed memory.
func (m *MemoryGauge) Check(monitor *Monitor) {
	short := m.checkAccounts(monitor)
	if m.limit <= 0 {
		return
	}

	use := m.read()
	if (m.on || short) && use.cycles == m.last && !m.now().Before(m.after) {
		begin := m.now()
		m.collect()
		end := m.now()
		m.after = end.Add(gcRest * end.Sub(begin))
		use = m.read()
	}

	if m.Accounts != nil && use.cycles != m.last {
		m.Accounts.SetHeap(use.live)
	}
	m.last = use.cycles

	percent := m.limit / 100
	switch {
	case !m.on && (use.live >= memoryHigh*percent || use.total >= memoryFull*percent):
		m.on = true
		m.nameLargest(monitor)
		monitor.SetMemory(true, use.over(memoryHigh*percent), m.limit)
	case m.on && use.live-monitor.waitingBytes() < memoryLow*percent && use.total < memoryFull*percent:
		m.on = false
		monitor.SetMemory(false, use.live, m.limit)
	case m.on:
		m.nameLargest(monitor)
		monitor.used.Store(use.over(memoryLow * percent))
	}
}

// checkAccounts logs refusals and chooses the tenant to slow. It reports whether there was either.
func (m *MemoryGauge) checkAccounts(monitor *Monitor) bool {
	if m.Accounts == nil {
		return false
	}

	before := m.Accounts.Slowed()
	m.Accounts.UpdateSlowed()
	slowed := m.Accounts.Slowed()
	switch {
	case slowed == before:
	case slowed != nil:
		monitor.log.Warn().Stringer("usage", slowed.Usage()).
			Msg("memory is low; the publishers of the tenant that holds the most are slowed")
	default:
		monitor.log.Info().Stringer("usage", before.Usage()).Msg("the publishers of a tenant are no longer slowed for its memory")
	}

	if m.now().Sub(m.reported) < refusalInterval {
		return slowed != nil
	}
	refused := m.Accounts.TakeRefused()
	if refused == nil {
		return slowed != nil
	}

	m.reported = m.now()
	u := refused.Usage()
	monitor.log.Warn().Stringer("usage", u).Uint64("refused", u.Refused).
		Msg("a tenant has reached its memory limit (max-memory); its new objects are refused")
	return true
}

// nameLargest records which tenant holds the most memory, so that the alarm's reason can name it.
func (m *MemoryGauge) nameLargest(monitor *Monitor) {
	var largest string
	if list := m.Accounts.List(); len(list) > 0 {
		largest = list[0].String()
	}
	monitor.largest.Store(largest)
}

// over returns the figure to report: the live heap if it exceeds mark, otherwise the
// total.
func (u memoryUse) over(mark int64) int64 {
	if u.live < mark {
		return u.total
	}
	return u.live
}
