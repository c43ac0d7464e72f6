package publish

import (
	"runtime"
	"strings"
	"sync/atomic"
	"weak"
)

// A route takes about 1 KiB, so the overflow caches of a process take at most 64 MiB.
const (
	maxOverflowRoutes = 4096
	maxOverflowCaches = 16
)

// overflowCaches counts the overflow caches that have not been garbage collected.
var overflowCaches atomic.Int32

// overflowCache holds the routes that collide in a routeCache of full size, for a publisher with many routing keys. The
// routes are held by a weak pointer, so the garbage collector may free them at any time. Another publisher can then
// have one of the maxOverflowCaches caches. The zero value is empty.
type overflowCache struct {
	routes weak.Pointer[overflowRoutes]
}

type overflowRoutes struct {
	slots map[routeKey]*cacheSlot
}

type routeKey struct {
	exchange, key string
	byName        bool
}

// slot returns a route's slot, which is empty on a miss, or nil if too many publishers have a cache.
func (c *overflowCache) slot(k routeKey) *cacheSlot {
	routes := c.routes.Value()
	if routes == nil {
		if overflowCaches.Add(1) > maxOverflowCaches {
			overflowCaches.Add(-1)
			return nil
		}
		routes = &overflowRoutes{slots: make(map[routeKey]*cacheSlot)}
		runtime.AddCleanup(routes, func(count *atomic.Int32) { count.Add(-1) }, &overflowCaches)
		c.routes = weak.Make(routes)
	}

	s := routes.slots[k]
	if s == nil {
		if len(routes.slots) >= maxOverflowRoutes {
			clear(routes.slots)
		}
		s = new(cacheSlot)
		routes.slots[routeKey{strings.Clone(k.exchange), strings.Clone(k.key), k.byName}] = s
	}
	return s
}

// reset forgets all routes.
func (c *overflowCache) reset() {
	if routes := c.routes.Value(); routes != nil {
		clear(routes.slots)
	}
}
