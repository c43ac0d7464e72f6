package session

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Clients must be able to connect and consume while the disk is too full for key-value writes,
// because that frees space. Changes that promise nothing durable then stay in the session's
// entry until they can be stored. A failover meanwhile loses them.

// savePause is the time between attempts to store unsaved writes.
const savePause = 5 * time.Second

// put stores the session's unsaved writes and then puts.
func (r *record) put(puts []kernel.KV) error {
	e, size := r.entry, 0
	var all []kernel.KV
	for key, value := range e.unsaved {
		all = append(all, kernel.KV{Key: []byte(key), Value: value})
	}
	all = append(all, puts...) // the last write of a key wins
	// The caller's context is not used, because the lock must be held until the outcome is known.
	err := r.m.leader.Put(r.m.ctx, all)
	for _, kv := range all {
		size += len(kv.Key) + len(kv.Value)
	}
	switch {
	case err == nil:
		e.unsaved = nil
		return nil
	case kernel.CodeOf(err) != kernel.CodeUnavailable || r.m.store.HasSpace(size):
		return err
	case r.Durable && r.Attachment != nil:
		return kernel.Errorf(kernel.CodePressure, "session", r.clientID, "the disk is too full to store a persistent session")
	}
	if e.unsaved == nil {
		e.unsaved = make(map[string][]byte)
	}
	for _, kv := range puts {
		e.unsaved[string(kv.Key)] = kv.Value
		if stored, err := r.m.store.Get(kv.Key); kv.Value == nil && stored == nil && err == nil {
			delete(e.unsaved, string(kv.Key))
		}
	}
	return nil
}

// get returns the value of one of the session's keys, or nil.
func (r *record) get(key []byte) ([]byte, error) {
	if value, ok := r.entry.unsaved[string(key)]; ok {
		return value, nil
	}
	return r.m.store.Get(key)
}

// iterate calls fn for the session's keys that begin with prefix, until fn fails.
func (r *record) iterate(prefix []byte, fn func(key, value []byte) error) error {
	unsaved := r.entry.unsaved
	for _, key := range slices.Sorted(maps.Keys(unsaved)) {
		if value := unsaved[key]; value != nil && strings.HasPrefix(key, string(prefix)) {
			if err := fn([]byte(key), value); err != nil {
				return err
			}
		}
	}
	return r.m.store.Iterate(prefix, func(key, value []byte) error {
		if _, replaced := unsaved[string(key)]; replaced {
			return nil
		}
		return fn(key, value)
	})
}
