package log

import (
	"hash/maphash"
	"time"
)

// Most consumers read a record just after it was written, and a replay reads each record once. A small cache
// serves both, and the operating system caches the files anyway. But the partitions of a log share entries and
// blocks. When many of them lag, or are flushed, a small cache would read the same entry once for each.
//
// The limit of a Cache therefore adapts to the load. It rises by the size of each item that has to be read a second
// time, and falls back slowly.
const (
	// minCacheBytes is the usual lower bound of the limit. The bound is the cache's maximum if that is less, and an
	// eighth of the maximum if that is more.
	minCacheBytes = 8 << 20
	// cacheDecay is how fast the limit falls, in bytes per second.
	cacheDecay = 2 << 20
	// recentMisses is the number of misses that are remembered at most.
	recentMisses = 1 << 13
)

// cacheLimit is the number of bytes that a Cache may hold. Cache.mu guards it.
type cacheLimit struct {
	least, most int64
	extra       int64     // bytes by which the current limit exceeds least
	updated     time.Time // when extra last fell
	now         func() time.Time
	seed        maphash.Seed
	misses      []uint64 // hashes of keys; nil until the first miss
}

func newCacheLimit(most int64) cacheLimit {
	return cacheLimit{least: max(min(most, minCacheBytes), most/8), most: most, now: time.Now, seed: maphash.MakeSeed()}
}

// bytes returns the current limit.
func (l *cacheLimit) bytes() int64 {
	if l.extra > 0 {
		now := l.now()
		l.extra = max(l.extra-int64(now.Sub(l.updated).Seconds()*cacheDecay), 0)
		l.updated = now
	}
	return l.least + l.extra
}

// recordMiss records that size bytes were read or computed because the cache did not have them.
func (l *cacheLimit) recordMiss(key blockKey, size int64) {
	if l.least == l.most {
		return
	}
	if l.misses == nil {
		l.misses = make([]uint64, recentMisses)
	}

	hash := maphash.Comparable(l.seed, key)
	slot := &l.misses[hash%recentMisses]
	if *slot == hash {
		l.extra = min(l.bytes()+size, l.most) - l.least
		l.updated = l.now()
	}
	*slot = hash
}
