package topology

import (
	"hash/maphash"
	"maps"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// minRecent is the size below which recentChanges is not pruned.
const minRecent = 1024

// recentChanges remembers the catalog revision at which each object was last written, for as long as some node may not
// have applied that revision. A declaration that finds its object already there must wait until all nodes have it. With
// recentChanges it waits only for that revision, and not for unrelated later changes. It is safe for concurrent use.
type recentChanges struct {
	synced  func() uint64 // controller.Client.Synced
	visible func() uint64 // the latest revision that any part of the view shows

	mu        sync.Mutex
	revisions map[objectKey]uint64
	floor     uint64 // the revision of all other objects is at most this one
	watched   uint64 // the last revision that watch has recorded
	pruneAt   int
}

// objectKey is the hash of an object's identity. A collision only causes a needless wait.
type objectKey uint64

var objectSeed = maphash.MakeSeed()

func keyOf(kind, tenant string, names [3]string) objectKey {
	return objectKey(maphash.Comparable(objectSeed, [...]string{kind, tenant, names[0], names[1], names[2]}))
}

func topicKey(tenant, name string) objectKey    { return keyOf(lockTopic, tenant, [3]string{name}) }
func exchangeKey(tenant, name string) objectKey { return keyOf(lockExchange, tenant, [3]string{name}) }

func groupKey(a kernel.ShareGroupAddress) objectKey {
	return keyOf(lockGroup, a.Tenant, [3]string{a.Topic, a.Group})
}

func bindingKey(b *catalog.Binding) objectKey {
	return keyOf("binding", b.Tenant, [3]string{b.Exchange, b.Queue, b.Key})
}

// watch implements metacache.Watcher.
func (r *recentChanges) watch(_, after *catalog.State, changes []catalog.Op) {
	revision := after.Revision()
	r.mu.Lock()
	defer r.mu.Unlock()

	r.watched = max(r.watched, revision)
	if changes == nil {
		r.floor = max(r.floor, revision)
	}
	for _, op := range changes {
		switch op := op.(type) {
		case catalog.PutTopic:
			r.revisions[topicKey(op.Topic.Tenant, op.Topic.Name)] = revision
		case catalog.PutShareGroup:
			r.revisions[groupKey(op.Group.Address)] = revision
		case catalog.PutExchange:
			r.revisions[exchangeKey(op.Exchange.Tenant, op.Exchange.Name)] = revision
		case catalog.PutBinding:
			r.revisions[bindingKey(&op.Binding)] = revision
		case catalog.PutTenant: // it has the predeclared exchanges
			r.revisions[exchangeKey(op.Tenant.Name, kernel.ExchangeDefault)] = revision
		}
	}

	if len(r.revisions) > max(r.pruneAt, minRecent) {
		r.floor = max(r.floor, r.synced())
		maps.DeleteFunc(r.revisions, func(_ objectKey, at uint64) bool { return at <= r.floor })
		r.pruneAt = 2 * len(r.revisions)
	}
}

// found records that the change relies on these objects, which already exist in the wanted form. The transaction then
// waits for their last writes; see controller.Tx.Found.
func (ch *change) found(keys ...objectKey) {
	for _, key := range keys {
		ch.tx.Found(ch.s.recent.revision(key))
	}
}

// revision returns a revision that includes the last write of an object.
func (r *recentChanges) revision(key objectKey) uint64 {
	visible := r.visible()
	r.mu.Lock()
	defer r.mu.Unlock()
	if visible > r.watched {
		// The view shows a change before it calls watch, and that change may have written the object.
		return visible
	}
	return max(r.floor, r.revisions[key])
}
