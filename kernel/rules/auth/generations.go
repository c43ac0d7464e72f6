package auth

import "time"

// generations is a two-generation cache. An entry is evicted after one to two lifetimes
// without use, or when newer entries fill the cache.
type generations[K comparable, V any] struct {
	now, before map[K]V
	since       time.Time
	entries     int
	life        time.Duration
}

func (g *generations[K, V]) init(entries int, life time.Duration) {
	g.entries, g.life = max(entries/2, 1), life
	g.now, g.since = map[K]V{}, time.Now()
}

func (g *generations[K, V]) get(key K, now time.Time) (v V, ok bool) {
	g.rotate(now)
	if v, ok = g.now[key]; ok {
		return v, true
	}
	if v, ok = g.before[key]; ok {
		g.put(key, v, now)
	}
	return v, ok
}

func (g *generations[K, V]) put(key K, v V, now time.Time) {
	if _, there := g.now[key]; !there && len(g.now) >= g.entries {
		g.before = g.now
		g.now = map[K]V{}
		g.since = now
	}
	g.now[key] = v
}

func (g *generations[K, V]) remove(key K) {
	delete(g.now, key)
	delete(g.before, key)
}

func (g *generations[K, V]) rotate(now time.Time) {
	switch age := now.Sub(g.since); {
	case age >= 2*g.life:
		g.before = nil
		g.now = map[K]V{}
		g.since = now
	case age >= g.life:
		g.before = g.now
		g.now = map[K]V{}
		g.since = now
	}
}
