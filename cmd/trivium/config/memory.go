package config

import "math"

// Memory limits the memory of the process and its buffers. A zero buffer limit is derived
// from the process limit; see WithDefaults.
type Memory struct {
	Limit    Bytes `key:"limit" default:"0" about:"memory limit of the process; one tenant can hold about half of it, and publishes are refused above 70% of it; 0 = GOMEMLIMIT, or 3/4 of the machine's or cgroup's memory"`
	InFlight Bytes `key:"in_flight" advanced:"true" default:"0" about:"memory per store for publishes that are not yet committed; above it publishers are slowed down; 0 = 1/32 of memory.limit, at most 16MiB"`
	Volatile Bytes `key:"volatile" advanced:"true" default:"0" about:"memory for the messages of exclusive and non-durable auto-delete queues, which move to disk at half of it; 0 = 1/8 of memory.limit, at most 64MiB"`
	Cache    Bytes `key:"cache" advanced:"true" default:"0" about:"most memory for cached log records and index pages; the cache holds 8MiB, or 1/8 of a larger value, and grows only while the same data is read from disk repeatedly; 0 = 1/8 of memory.limit, at most 64MiB"`
	HTTP     Bytes `key:"http" advanced:"true" default:"0" about:"memory for HTTP requests and responses, raised to 64MiB if lower; 0 = 1/4 of memory.limit, at most 256MiB"`

	// Retained is the memory for caching small retained messages. It cannot be configured; WithDefaults derives it.
	Retained Bytes
}

// minMemory is the lowest usable value of memory.limit.
const minMemory = 64 << 20

func (m *Memory) check(p *problems) {
	if m.Limit > 0 && m.Limit < minMemory {
		p.add("memory.limit", "must be at least 64MiB")
	}
}

// WithDefaults sets Limit, and replaces each zero buffer limit by its fraction of limit, the process's
// memory limit in bytes. If limit is 0, each buffer gets its maximum default.
func (m Memory) WithDefaults(limit int64) Memory {
	const mib = 1 << 20
	m.Limit = Bytes(limit)
	for _, s := range []struct {
		v       *Bytes
		ceiling Bytes
		divisor int64
	}{
		{&m.InFlight, 16 * mib, 32}, {&m.Volatile, 64 * mib, 8}, {&m.Cache, 64 * mib, 8}, {&m.Retained, 64 * mib, 16},
		{&m.HTTP, 256 * mib, 4},
	} {
		if *s.v > 0 {
			continue
		}
		*s.v = s.ceiling
		if limit > 0 {
			*s.v = min(s.ceiling, Bytes(limit/s.divisor))
		}
	}
	return m
}

// OutputLimit returns the bytes of unsent deliveries, of all tenants together, above which large messages wait. It is
// a quarter of the process's limit, but enough for a tenant's stalled consumers to leave room for other tenants.
func OutputLimit(limit int64) int64 {
	if limit <= 0 {
		return math.MaxInt64
	}
	return max(limit/4, 64<<20)
}

// BufferLimit returns the size of one kind of buffer, such as the node's input or a tenant's output in
// a protocol, in bytes: an eighth of the process's limit, but no more than ceiling.
func BufferLimit(limit int64, ceiling int) int {
	if limit <= 0 {
		return ceiling
	}
	return int(min(limit/8, int64(ceiling)))
}

// Disk configures the disk alarm for the volume of the data directory.
type Disk struct {
	Low Bytes `key:"low" default:"192MiB" min:"1MiB" about:"free disk space below which publishes are refused; the default is lowered to a quarter of a smaller volume"`
}
