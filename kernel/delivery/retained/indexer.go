package retained

import (
	"context"
	"maps"
	"math"
	"strings"
	"sync"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/rules/brokerlink"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// indexer indexes the retained messages of one data group for one term of its leader.
type indexer struct {
	s      *Service
	ctx    context.Context // ends with the term
	leader *leader.Leader
	loaded chan struct{} // closed once the indexes are complete
	wake   chan struct{} // signaled when due is set to an earlier time
	empty  *Index        // stands in for a tenant without messages
	behind writeBehind

	mu      sync.Mutex
	indexes map[string]*Index // by Scope; nil after the term
	// hashed maps hashed keys to their topic names, because a deletion has only the key.
	hashed map[string]string
	// deleted holds the keys that were deleted during the load, which may still see them. It is
	// nil afterwards.
	deleted map[string]struct{}
	due     int64 // time of the next sweep in Unix milliseconds; 0 if there is none
}

func newIndexer(ctx context.Context, s *Service, l *leader.Leader) *indexer {
	return &indexer{
		s:       s,
		ctx:     ctx,
		leader:  l,
		loaded:  make(chan struct{}),
		wake:    make(chan struct{}, 1),
		empty:   NewIndex(s.budget),
		indexes: make(map[string]*Index),
		hashed:  make(map[string]string),
		deleted: make(map[string]struct{}),
		behind:  writeBehind{s: s, ctx: ctx, leader: l},
	}
}

var (
	loadTask  = leader.RetriedTask("retained", "Retained messages cannot be loaded")
	sweepTask = leader.RetriedTask("retained", "Expired retained messages cannot be deleted")
)

// run loads the indexes and then sweeps until the term ends.
func (ix *indexer) run() {
	defer ix.release()
	for err := ix.load(); err != nil; err = ix.load() {
		ix.leader.Tasks().Report(loadTask, err)
		if ix.ctx.Err() == nil {
			ix.s.cfg.Logger.Error().Err(err).
				Msg("failed to load retained messages; subscribers wait for them until a retry succeeds")
		}
		if !wakeup.Sleep(ix.ctx, sweepRetry) {
			return
		}
	}

	ix.mu.Lock()
	ix.deleted = nil
	ix.mu.Unlock()

	close(ix.loaded)
	ix.sweepAt(1)
	ix.runSweeps()
}

// load adds the stored messages to the indexes, while apply adds later writes.
func (ix *indexer) load() error {
	return ix.leader.Store().IterateAt(Prefix(), func(key, value []byte, index uint64) error {
		ix.mu.Lock()
		defer ix.mu.Unlock()
		if _, deleted := ix.deleted[string(key)]; !deleted {
			ix.write(index, kernel.KV{Key: key, Value: value})
		}
		return ix.ctx.Err()
	})
}

// release returns the cached messages to the node's budget.
func (ix *indexer) release() {
	ix.mu.Lock()
	indexes := ix.indexes
	ix.indexes = nil
	ix.mu.Unlock()
	for _, x := range indexes {
		x.Clear()
	}
}

// index returns the index of a tenant, for reading.
func (ix *indexer) index(scope string) *Index {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	if x := ix.indexes[scope]; x != nil {
		return x
	}
	return ix.empty
}

// all returns the indexes by Scope.
func (ix *indexer) all() map[string]*Index {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	return maps.Clone(ix.indexes)
}

// apply updates the indexes from writes in log order.
func (ix *indexer) apply(index uint64, written []kernel.KV) {
	for _, kv := range written {
		if IsKey(kv.Key) {
			ix.mu.Lock()
			ix.write(index, kv)
			ix.mu.Unlock()
		}
	}
}

// write indexes one write. ix.mu is held.
func (ix *indexer) write(index uint64, kv kernel.KV) {
	scope, topic, message, err := ParseEntry(kv.Key, kv.Value)
	if err != nil {
		ix.s.cfg.Discards.Add(kernel.DiscardCorrupt, 1, kernel.DiscardSource{Err: err})
		return
	}

	x := ix.indexes[scope]
	switch {
	case ix.indexes == nil:
	case kv.Value == nil:
		ix.delete(x, topic, kv)
	default:
		if x == nil {
			x = NewIndex(ix.s.budget)
			ix.indexes[strings.Clone(scope)] = x
		}
		if IsHashed(topic) {
			ix.hashed[string(kv.Key)] = topic
		}
		ix.schedule(x.Put(topic, message, index))
	}
}

// delete removes a topic from x, which may be nil. topic is empty if the key is hashed. ix.mu
// is held.
func (ix *indexer) delete(x *Index, topic string, kv kernel.KV) {
	upTo := kv.UpTo
	if upTo == 0 {
		upTo = math.MaxUint64
		if ix.deleted != nil {
			ix.deleted[string(kv.Key)] = struct{}{}
		}
	}

	if x == nil {
		return
	}
	if topic != "" {
		x.Delete(topic, upTo)
		return
	}

	topic = ix.hashed[string(kv.Key)]
	x.Delete(topic, upTo)
	if _, kept := x.Size(topic); !kept {
		delete(ix.hashed, string(kv.Key))
	}
}

// checkLimits returns CodeLimit if a write would take its tenant beyond the limits. Writes in
// flight do not count, nor do messages that are not loaded yet.
func (ix *indexer) checkLimits(puts []kernel.KV) error {
	limits := &ix.s.cfg.Limits
	for _, kv := range puts {
		if kv.Value == nil || !IsKey(kv.Key) {
			continue
		}

		scope, name, message, err := ParseEntry(kv.Key, kv.Value)
		if err != nil {
			return err
		}

		x := ix.index(scope)
		old, exists := x.Size(name)
		if !exists && x.Len() >= limits.Messages {
			return kernel.Errorf(kernel.CodeLimit, "topic", name,
				"too many retained messages in the tenant (limit %d, mqtt.max_retained_messages)", limits.Messages)
		}
		if !exists && brokerlink.IsTopic(name) && x.Links() >= limits.Links {
			return kernel.Errorf(kernel.CodeLimit, "topic", name, "too many links in the tenant (limit %d, mqtt.max_links)", limits.Links)
		}
		if more := int64(len(name) + len(message) - old); more > 0 && x.Bytes()+more > limits.Bytes {
			return kernel.Errorf(kernel.CodeLimit, "topic", name,
				"retained messages in the tenant are too large (limit %s, mqtt.max_retained_bytes)",
				humanize.IBytes(uint64(limits.Bytes)))
		}
	}
	return nil
}

// replaces reports whether a write gives a new value to a topic that has a retained message.
func (ix *indexer) replaces(kv kernel.KV) bool {
	if kv.Value == nil || !IsKey(kv.Key) {
		return false
	}
	scope, name, _, err := ParseEntry(kv.Key, kv.Value)
	if err != nil {
		return false
	}
	_, exists := ix.index(scope).Size(name)
	return exists
}

// tenantOf returns the name of the tenant that a Scope stands for.
func tenantOf(scope string) string { return scope[:max(strings.LastIndexByte(scope, '@'), 0)] }
