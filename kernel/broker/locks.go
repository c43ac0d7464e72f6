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
type claim struct {
	key   string
	write bool
}

// lock acquires all locks in a global order. If a key occurs twice, the write mode wins.
func (l *nameLocks) lock(claims ...claim) (unlock func()) {
	slices.SortFunc(claims, func(a, b claim) int {
		if a.key == b.key && a.write != b.write {
			if a.write {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.key, b.key)
	})
	claims = slices.CompactFunc(claims, func(a, b claim) bool { return a.key == b.key })
	held := make([]*nameLock, len(claims))
	l.mu.Lock()
	if l.m == nil {
		l.m = make(map[string]*nameLock)
	}
	for i, c := range claims {
		n := l.m[c.key]
		if n == nil {
			n = &nameLock{}
			l.m[c.key] = n
		}
		n.refs++
		held[i] = n
	}
	l.mu.Unlock()
	for i, c := range claims {
		if c.write {
			held[i].Lock()
		} else {
			held[i].RLock()
		}
	}
	return func() { l.unlock(claims, held) }
}

func (l *nameLocks) unlock(claims []claim, held []*nameLock) {
	for i, c := range claims {
		if c.write {
			held[i].Unlock()
		} else {
			held[i].RUnlock()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, c := range claims {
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
