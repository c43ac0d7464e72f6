package store

import (
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/record"
)

// maxKey is the longest key of the keyed state.
const maxKey = 16 << 10

// Put writes keyed state: all entries or none, durable when it returns. The
// last writer wins. CodeUnavailable: also when the disk is full. CodeUnknown as for
// every command; it may be repeated.
func (g *Group) Put(ctx context.Context, entries []KV) error {
	if err := g.checkPut(entries); err != nil {
		return err
	}
	_, err := g.do(ctx, fsm.PutCommand(entries))
	return err
}

// BeginPut starts a Put as the leader of term. On return the entries are ordered before
// all later writes; wait returns their outcome. It returns CodeUnavailable if this node
// does not lead in that term.
func (g *Group) BeginPut(term uint64, entries []KV) (wait func(context.Context) error, err error) {
	if err := g.checkPut(entries); err != nil {
		return nil, err
	}
	ch, err := g.prop.commandIn(term, fsm.PutCommand(entries))
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		_, err := result(ctx, ch)
		return err
	}, nil
}

// HasSpace reports whether the disk can take n more bytes of KV state.
func (g *Group) HasSpace(n int) bool { return g.keyed.DB != nil && g.keyed.DB.CheckSpace(n) == nil }

// checkPut validates entries before they are proposed.
func (g *Group) checkPut(entries []KV) error {
	if g.keyed.DB == nil {
		return kvstate.ErrNoKeys
	}
	size := 0
	for _, e := range entries {
		if len(e.Key) == 0 || len(e.Key) > maxKey {
			return kernel.Errorf(kernel.CodeInvalid, "key", "", "a key has 1 to %d bytes", maxKey)
		}
		size += len(e.Key) + len(e.Value)
	}
	if size > g.limits.RecordBytes {
		return errTooLarge
	}
	if err := g.keyed.DB.CheckSpace(size); err != nil {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return nil
}

// Get returns a key's value, or nil if it is missing. It observes every completed Put.
func (g *Group) Get(key []byte) ([]byte, error) {
	if g.keyed.DB == nil {
		return nil, kvstate.ErrNoKeys
	}
	value, _, ok, err := g.keyed.DB.Get(g.keyed.Key(key))
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeInternal, "key", string(key), "%v", err)
	}
	if ok && value == nil {
		value = []byte{}
	}
	return value, nil
}

// Iterate calls fn for every key that begins with prefix, in order, until fn
// fails. The slices are valid during the call. kv.ErrStop ends it early
// without an error.
func (g *Group) Iterate(prefix []byte, fn func(key, value []byte) error) error {
	if g.keyed.DB == nil {
		return kvstate.ErrNoKeys
	}
	n := len(g.keyed.Prefix)
	return g.keyed.DB.Iterate(g.keyed.Key(prefix), func(key, value []byte, _ uint64) error {
		return fn(key[n:], value)
	})
}

// FirstKey returns the first key that begins with prefix and is not below from, nil
// if there is none.
func (g *Group) FirstKey(prefix, from []byte) ([]byte, error) {
	if g.keyed.DB == nil {
		return nil, kvstate.ErrNoKeys
	}
	key, ok, err := g.keyed.DB.First(g.keyed.Key(prefix), g.keyed.Key(from))
	if err != nil || !ok {
		return nil, err
	}
	return key[len(g.keyed.Prefix):], nil
}

// AppendWithKV is Append with KV writes in the same log entry, so both happen or
// neither, in record order. Get sees the writes when the completion runs. With a nil set
// only the writes are made.
//
// Unless the key names a session, the writes are also made for a duplicate, and when a
// full target rejects the record. Errors are those of Append and Put.
func (g *Group) AppendWithKV(set *TargetSet, r *kernel.Record, puts []KV, once kernel.IdempotencyKey, done kernel.Completion, token uint64) error {
	if g.keyed.DB == nil {
		return kvstate.ErrNoKeys
	}
	size, err := g.putSize(puts)
	if err != nil {
		return err
	}
	if set == nil && once.Session != "" { // a batch without targets carries the packet ID
		set, r = g.Targets(), &kernel.Record{}
	}
	if set != nil {
		size += record.EncodedSize(r)
	}
	if size > 2*g.limits.RecordBytes {
		return errTooLarge
	}
	if err := g.keyed.DB.CheckSpace(size); err != nil {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return g.publish(&publication{set: set, r: r, key: once, command: fsm.PutCommand(puts), done: done, token: token})
}

// putSize checks the keys of keyed writes and returns their bytes.
func (g *Group) putSize(puts []KV) (size int, err error) {
	for _, e := range puts {
		if len(e.Key) == 0 || len(e.Key) > maxKey {
			return 0, kernel.Errorf(kernel.CodeInvalid, "key", "", "key length must be 1 to %d bytes", maxKey)
		}
		size += len(e.Key) + len(e.Value)
	}
	return size, nil
}

// noBatch is the batch of a publish that has no record in the entry.
const noBatch = math.MaxInt32

// IterateAt is Iterate that gives the log index which wrote each key, too.
func (g *Group) IterateAt(prefix []byte, fn func(key, value []byte, index uint64) error) error {
	if g.keyed.DB == nil {
		return kvstate.ErrNoKeys
	}
	n := len(g.keyed.Prefix)
	return g.keyed.DB.Iterate(g.keyed.Key(prefix), func(key, value []byte, index uint64) error {
		return fn(key[n:], value, index)
	})
}

// notifyKV passes applied KV writes to Config.Watch.
func (g *Group) notifyKV(list []kvstate.Write) error {
	if g.cfg.Watch == nil {
		return nil
	}
	for _, w := range list {
		for _, body := range w.Puts {
			entries, err := kvstate.DecodePuts(body)
			if err != nil {
				return err
			}
			g.cfg.Watch(w.Index, entries)
		}
	}
	return nil
}

// ClearKV removes the keys of a closed group from the node's store.
func ClearKV(db *kv.Store, group uint32) error { return db.Clear(kvstate.Prefix(group)) }
