package session

import (
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Clients must be able to connect and consume while the disk is too full for key-value writes, because consuming frees
// space. Changes that promise nothing durable then stay in entry.unsaved until they can be stored. A failover in the
// meantime loses them.

// put stores the session's unsaved writes and then puts. It uses write for that, unless write is nil. If the disk is
// full, it either keeps puts as unsaved or returns CodePressure.
func (r *record) put(write writer, puts []kernel.KV) error {
	e := r.entry
	all := puts
	if len(e.unsaved) > 0 {
		all = nil
		for key, value := range e.unsaved {
			all = append(all, kernel.KV{Key: []byte(key), Value: value})
		}
		all = append(all, puts...) // the last write of a key wins
	}

	err := r.write(write, all)
	size := 0
	for _, kv := range all {
		size += len(kv.Key) + len(kv.Value)
	}

	switch {
	case err == nil:
		e.unsaved = nil
		return nil
	case kernel.CodeOf(err) != kernel.CodeUnavailable || r.m.store.HasSpace(size):
		return err
	case write != nil || (r.Durable && r.Attachment != nil):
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

// write commits puts. It does not use the caller's context, because the session must stay locked
// until the outcome is known.
func (r *record) write(write writer, puts []kernel.KV) error {
	m := r.m
	if r.Attachment == nil {
		m.offlineCommits <- struct{}{}
		defer func() { <-m.offlineCommits }()
	}
	switch {
	case write != nil:
		return write(puts)
	case r.left:
		return m.inboxes.Detach(m.ctx, r.inbox(), puts)
	}
	return m.leader.Put(m.ctx, puts)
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
