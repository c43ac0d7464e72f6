package broker

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// nameLocks provides read-write locks by name for metadata changes, so that changes to
// different objects can share a commit. A lock exists only while it is held or awaited.
type nameLocks struct {
	mu sync.Mutex
	m  map[string]*nameLock
}

type nameLock struct {
	sync.RWMutex
	refs int
}

// lockRequest names one lock and its mode.
type lockRequest struct {
	key   string
	write bool
}

// lock acquires all locks in a global order. If a key occurs twice, the write mode wins.
func (l *nameLocks) lock(locks ...lockRequest) (unlock func()) {
	slices.SortFunc(locks, func(a, b lockRequest) int {
		if a.key == b.key && a.write != b.write {
			if a.write {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.key, b.key)
	})
	locks = slices.CompactFunc(locks, func(a, b lockRequest) bool { return a.key == b.key })
	held := make([]*nameLock, len(locks))
	l.mu.Lock()
	if l.m == nil {
		l.m = make(map[string]*nameLock)
	}
	for i, c := range locks {
		n := l.m[c.key]
		if n == nil {
			n = &nameLock{}
			l.m[c.key] = n
		}
		n.refs++
		held[i] = n
	}
	l.mu.Unlock()
	for i, c := range locks {
		if c.write {
			held[i].Lock()
		} else {
			held[i].RLock()
		}
	}
	return func() { l.unlock(locks, held) }
}

func (l *nameLocks) unlock(locks []lockRequest, held []*nameLock) {
	for i, c := range locks {
		if c.write {
			held[i].Unlock()
		} else {
			held[i].RUnlock()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, c := range locks {
		if held[i].refs--; held[i].refs == 0 {
			delete(l.m, c.key)
		}
	}
}

// Lock keys. Each tenant has its own locks.

func exchangeKey(name string) string { return "x" + name }

// topicLockKey covers the topics of every kind with that name.
func topicLockKey(name string) string { return "t" + name }

func bindingKey(b *kernel.Binding) string {
	kind := "b"
	if b.ToExchange {
		kind = "e"
	}
	return strings.Join([]string{kind + b.Exchange, b.Queue, b.Key}, "\x00")
}
