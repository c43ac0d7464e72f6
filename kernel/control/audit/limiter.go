package audit

import (
	"hash/maphash"
	"net"
	"net/netip"
	"time"
)

// In each interval, a limiter admits up to perSource entries from each of up to maxSources sources. At most perKind
// entries may be alike; see Entry.kind. The limits are per source so that one client cannot hide the others.
const (
	interval   = time.Minute
	maxSources = 200
	perSource  = 60
	perKind    = 10
	// maxRepeats is how many entries with Entry.Repeats are remembered.
	maxRepeats = 10_000
)

var seed = maphash.MakeSeed()

// limiter bounds the entries of one event. It is not safe for concurrent use.
type limiter struct {
	since   time.Time      // start of the interval
	sources map[uint64]int // entries by the hash of their source
	kinds   map[uint64]int // entries by Entry.kind
}

func (l *limiter) advance(now time.Time) {
	if now.Sub(l.since) >= interval {
		*l = limiter{since: now, sources: make(map[uint64]int), kinds: make(map[uint64]int)}
	}
}

// admit reports whether a failure is within the limits.
func (l *limiter) admit(e *Entry, now time.Time) bool {
	l.advance(now)
	source := e.source()
	kind := e.kind()
	n := l.sources[source]
	if (n == 0 && len(l.sources) == maxSources) || n == perSource || l.kinds[kind] == perKind {
		return false
	}
	l.sources[source]++
	l.kinds[kind]++
	return true
}

// repeated reports whether an entry like e was seen in this interval.
func (l *limiter) repeated(e *Entry, now time.Time) bool {
	l.advance(now)
	kind := e.kind()
	seen := l.kinds[kind] > 0
	if len(l.kinds) < maxRepeats {
		l.kinds[kind] = 1
	}
	return seen
}

// source identifies who caused a failure: the user, or the address if the user is only claimed.
// IPv6 addresses are grouped by /64.
func (e *Entry) source() uint64 {
	if e.Event != LoginFailed {
		return maphash.String(seed, e.By.User)
	}
	host := hostOf(e.By.Peer)
	if host.Is6() {
		host = netip.PrefixFrom(host, 64).Masked().Addr()
	}
	return maphash.Comparable(seed, host)
}

// kind is equal for entries that differ only in their time, port, client ID and details.
func (e *Entry) kind() uint64 {
	return maphash.Comparable(seed, hostOf(e.By.Peer)) ^
		maphash.Comparable(seed, [...]string{e.Action, e.By.User, string(e.By.Protocol), e.Tenant, e.Kind, e.Name, e.Reason})
}

func hostOf(peer net.Addr) netip.Addr {
	if tcp, ok := peer.(*net.TCPAddr); ok {
		return tcp.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}
