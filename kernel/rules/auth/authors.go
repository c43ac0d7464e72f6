package auth

import "sync"

// maxCachedAuthors bounds an authorCache.
const maxCachedAuthors = 4096

// authorCache holds the permissions of the authors of bindings and policies, because routing asks
// for them with each new topic. The zero value is empty.
type authorCache struct {
	mu     sync.RWMutex
	rights map[authorKey]*Rights // nil for an author without MQTT rules
}

type authorKey struct{ subject, tenant string }

// AuthorMayRead reports whether the MQTT rules of another subject in the directory of r, if it has
// any, allow reading a message on an MQTT topic. It does not block.
func (r *Rights) AuthorMayRead(subject, tenant, topic string) bool {
	if r == nil {
		return true
	}
	author := r.dir.authors.get(r.dir, authorKey{subject, tenant})
	return author == nil || author.MayReadMessage(topic)
}

func (c *authorCache) get(d *Directory, key authorKey) *Rights {
	c.mu.RLock()
	r, ok := c.rights[key]
	c.mu.RUnlock()

	if ok {
		return r
	}
	r = d.StoredRights(key.subject, key.tenant, "")
	if !r.HasMQTTRules() {
		r = nil
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if c.rights == nil || len(c.rights) >= maxCachedAuthors {
		c.rights = make(map[authorKey]*Rights)
	}
	c.rights[key] = r
	return r
}
