package retained

import (
	"context"
	"maps"
	"math"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
)

// indexer indexes the retained messages of one data group for one term of its leader.
type indexer struct {
	s      *Service
	ctx    context.Context // ends with the term
	leader *leader.Leader
	loaded chan struct{} // closed once the indexes are complete
	wake   chan struct{} // due has moved forward
	empty  *Index        // stands in for a tenant without messages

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
		s: s, ctx: ctx, leader: l, loaded: make(chan struct{}), wake: make(chan struct{}, 1), empty: NewIndex(s.budget),
		indexes: make(map[string]*Index), hashed: make(map[string]string), deleted: make(map[string]struct{}),
	}
}

// run loads the indexes and then sweeps until the term ends.
func (st *indexer) run() {
	defer st.release()
	for err := st.load(); err != nil; err = st.load() {
		if st.ctx.Err() == nil {
			st.s.cfg.Logger.Error().Err(err).Msg("failed to load retained messages; subscribers wait for them until a retry succeeds")
		}
		if !kernel.Sleep(st.ctx, sweepRetry) {
			return
		}
	}
	st.mu.Lock()
	st.deleted = nil
	st.mu.Unlock()
	close(st.loaded)
	st.sweepAt(1)
	st.runSweeps()
}

// load adds the stored messages to the indexes, while apply adds later writes.
func (st *indexer) load() error {
	return st.leader.Store().IterateAt(Prefix(), func(key, value []byte, index uint64) error {
		st.mu.Lock()
		defer st.mu.Unlock()
		if _, deleted := st.deleted[string(key)]; !deleted {
			st.write(index, kernel.KV{Key: key, Value: value})
		}
		return st.ctx.Err()
	})
}

// release returns the cached messages to the node's budget.
func (st *indexer) release() {
	st.mu.Lock()
	indexes := st.indexes
	st.indexes = nil
	st.mu.Unlock()
	for _, x := range indexes {
		x.Clear()
	}
}

// index returns the index of a tenant, for reading.
func (st *indexer) index(scope string) *Index {
	st.mu.Lock()
	defer st.mu.Unlock()
	if x := st.indexes[scope]; x != nil {
		return x
	}
	return st.empty
}

// all returns the indexes by Scope.
func (st *indexer) all() map[string]*Index {
	st.mu.Lock()
	defer st.mu.Unlock()
	return maps.Clone(st.indexes)
}

// apply updates the indexes from writes in log order.
func (st *indexer) apply(index uint64, written []kernel.KV) {
	for _, kv := range written {
		if IsKey(kv.Key) {
			st.mu.Lock()
			st.write(index, kv)
			st.mu.Unlock()
		}
	}
}

// write indexes one write. st.mu is held.
func (st *indexer) write(index uint64, kv kernel.KV) {
	scope, topic, message, err := ParseEntry(kv.Key, kv.Value)
	if err != nil {
		st.s.cfg.Discards.Add(kernel.DiscardCorrupt, 1, kernel.DiscardSource{Err: err})
		return
	}
	x := st.indexes[scope]
	switch {
	case st.indexes == nil:
	case kv.Value == nil:
		st.delete(x, topic, kv)
	default:
		if x == nil {
			x = NewIndex(st.s.budget)
			st.indexes[strings.Clone(scope)] = x
		}
		if IsHashed(topic) {
			st.hashed[string(kv.Key)] = topic
		}
		st.schedule(x.Put(topic, message, index))
	}
}

// delete removes a topic from x, which may be nil. topic is empty if the key is hashed. st.mu
// is held.
func (st *indexer) delete(x *Index, topic string, kv kernel.KV) {
	upTo := kv.UpTo
	if upTo == 0 {
		upTo = math.MaxUint64
		if st.deleted != nil {
			st.deleted[string(kv.Key)] = struct{}{}
		}
	}
	if x == nil {
		return
	}
	if topic != "" {
		x.Delete(topic, upTo)
		return
	}
	topic = st.hashed[string(kv.Key)]
	x.Delete(topic, upTo)
	if _, kept := x.Size(topic); !kept {
		delete(st.hashed, string(kv.Key))
	}
}

// checkLimits returns CodeLimit if a write would take its tenant beyond the limits. Writes in
// flight do not count, nor do messages that are not loaded yet.
func (st *indexer) checkLimits(puts []kernel.KV) error {
	limits := &st.s.cfg.Limits
	for _, kv := range puts {
		if kv.Value == nil || !IsKey(kv.Key) {
			continue
		}
		scope, name, message, err := ParseEntry(kv.Key, kv.Value)
		if err != nil {
			return err
		}
		x := st.index(scope)
		old, exists := x.Size(name)
		if !exists && x.Len() >= limits.Messages {
			return kernel.Errorf(kernel.CodeLimit, "topic", name, "too many retained messages in the vhost (limit %d, retained.messages)", limits.Messages)
		}
		if more := int64(len(name) + len(message) - old); more > 0 && x.Bytes()+more > limits.Bytes {
			return kernel.Errorf(kernel.CodeLimit, "topic", name, "retained messages in the vhost are too large (limit %d bytes, retained.bytes)", limits.Bytes)
		}
	}
	return nil
}

// tenantOf returns the name of the tenant that a Scope stands for.
func tenantOf(scope string) string { return scope[:max(strings.LastIndexByte(scope, '@'), 0)] }
