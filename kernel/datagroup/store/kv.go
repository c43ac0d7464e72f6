package store

import (
	"bytes"
	"context"
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/record"
)

// maxKey is the longest key of the KV state.
const maxKey = 16 << 10

// Put writes KV state: all entries or none, durable when it returns. The last writer wins. A full disk is among the
// causes of CodeUnavailable. After CodeUnknown, which any command can return, the Put may be repeated.
func (rep *Replica) Put(ctx context.Context, entries []kernel.KV) error {
	if err := rep.checkPut(entries); err != nil {
		return err
	}
	_, err := rep.do(ctx, fsm.PutCommand(entries))
	return err
}

// BeginPut starts a Put as the leader of term. On return the entries are ordered before
// all later writes; wait returns their outcome. It returns CodeUnavailable if this node
// does not lead in that term.
func (rep *Replica) BeginPut(term uint64, entries []kernel.KV) (wait func(context.Context) error, err error) {
	if err := rep.checkPut(entries); err != nil {
		return nil, err
	}
	ch, err := rep.prop.commandIn(term, fsm.PutCommand(entries))
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		_, err := result(ctx, ch)
		return err
	}, nil
}

// HasSpace reports whether the disk can take n more bytes of KV state.
func (rep *Replica) HasSpace(n int) bool { return rep.kv.DB != nil && rep.kv.DB.CheckSpace(n) == nil }

// checkPut validates entries before they are proposed.
func (rep *Replica) checkPut(entries []kernel.KV) error {
	if rep.kv.DB == nil {
		return kvstate.ErrNoKeys
	}

	size := 0
	for _, e := range entries {
		if len(e.Key) == 0 || len(e.Key) > maxKey {
			return kernel.Errorf(kernel.CodeInvalid, "key", "", "a key has 1 to %d bytes", maxKey)
		}
		size += len(e.Key) + len(e.Value)
	}
	if size > rep.limits.RecordBytes {
		return tooLarge(size, rep.limits.RecordBytes)
	}
	if err := rep.kv.DB.CheckSpace(size); err != nil {
		return kernel.NewError(kernel.CodeUnavailable, "%v", err)
	}
	return nil
}

// Get returns a key's value, or nil if it is missing. It observes every completed Put.
func (rep *Replica) Get(key []byte) ([]byte, error) {
	if rep.kv.DB == nil {
		return nil, kvstate.ErrNoKeys
	}
	value, _, ok, err := rep.kv.DB.Get(rep.kv.Key(key))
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
func (rep *Replica) Iterate(prefix []byte, fn func(key, value []byte) error) error {
	return rep.IterateFrom(prefix, prefix, fn)
}

// IterateFrom is like Iterate, but skips the keys below from.
func (rep *Replica) IterateFrom(prefix, from []byte, fn func(key, value []byte) error) error {
	if rep.kv.DB == nil {
		return kvstate.ErrNoKeys
	}
	n := len(rep.kv.Prefix)
	return rep.kv.DB.IterateFrom(rep.kv.Key(prefix), rep.kv.Key(from), func(key, value []byte, _ uint64) error {
		return fn(key[n:], value)
	})
}

// FirstKey returns the first key that begins with prefix and is not below from, nil
// if there is none.
func (rep *Replica) FirstKey(prefix, from []byte) ([]byte, error) {
	if rep.kv.DB == nil {
		return nil, kvstate.ErrNoKeys
	}
	key, ok, err := rep.kv.DB.First(rep.kv.Key(prefix), rep.kv.Key(from))
	if err != nil || !ok {
		return nil, err
	}
	return key[len(rep.kv.Prefix):], nil
}

// AppendWithKV appends a record and makes KV writes in the same log entry, so both happen or neither, in record order.
// Get sees the writes when the completion runs. With a nil set only the writes are made.
//
// Unless the key names a session, the writes are also made for a duplicate, and when a
// full target rejects the record. Errors are those of Append and Put, except that a disk
// without space for the writes gives CodePressure, or CodeLimit if it is not below disk.low.
func (rep *Replica) AppendWithKV(
	set *TargetSet,
	r *kernel.Record,
	puts []kernel.KV,
	key kernel.IdempotencyKey,
	done kernel.Completion,
	token uint64,
) error {
	return rep.publishWithKV(publication{set: set, r: r, key: key, done: done, token: token}, puts)
}

// publishWithKV checks puts, and publishes p with them.
func (rep *Replica) publishWithKV(p publication, puts []kernel.KV) error {
	if rep.kv.DB == nil {
		return kvstate.ErrNoKeys
	}

	size, err := rep.putSize(puts)
	if err != nil {
		return err
	}

	if p.set == nil && p.key.Session != "" { // a batch without targets carries the packet ID
		p.set, p.r = rep.Targets(), &kernel.Record{}
	}
	if p.set != nil {
		size += record.EncodedSize(p.r)
	}
	if size > 2*rep.limits.RecordBytes {
		return tooLarge(size, 2*rep.limits.RecordBytes)
	}

	if err := rep.checkKVSpace(size); err != nil {
		return err
	}

	p.freesSpace = p.key.UsesReserve && size <= maxDeletionBytes && rep.deletesKey(puts)
	p.command = fsm.PutCommand(puts)
	return rep.publish(&p)
}

// maxDeletionBytes limits the record and the writes of a publish that a disk without a reserve still takes.
const maxDeletionBytes = 4 << 10

// deletesKey reports whether puts only delete a key that exists. Such a write frees space, and cannot be repeated
// to fill the disk.
func (rep *Replica) deletesKey(puts []kernel.KV) bool {
	if len(puts) != 1 || puts[0].Value != nil {
		return false
	}
	first, err := rep.FirstKey(puts[0].Key, puts[0].Key)
	return err == nil && bytes.Equal(first, puts[0].Key)
}

// checkKVSpace refuses a publish whose KV writes of size bytes do not fit on the disk. It never returns CodeUnavailable,
// which would queue this append and all later ones for another leader.
func (rep *Replica) checkKVSpace(size int) error {
	if rep.kv.DB.CheckSpace(size) == nil {
		return nil
	}

	rep.disk.check()
	if rep.disk.refuses() {
		rep.metrics.Refused.Add(1)
		return errLowDisk
	}

	// The disk may not be low because space has been freed since the first check.
	if err := rep.kv.DB.CheckSpace(size); err != nil {
		return kernel.NewError(kernel.CodeLimit, "%v", err)
	}
	return nil
}

// putSize checks the keys of KV writes and returns their bytes.
func (rep *Replica) putSize(puts []kernel.KV) (size int, err error) {
	for _, e := range puts {
		if len(e.Key) == 0 || len(e.Key) > maxKey {
			return 0, kernel.Errorf(kernel.CodeInvalid, "key", "", "key length must be 1 to %d bytes", maxKey)
		}
		size += len(e.Key) + len(e.Value)
	}
	return size, nil
}

// noBatch is the value of pending.batch for a publish that has no record in the entry.
const noBatch = math.MaxInt32

// IterateAt is like Iterate, but also passes fn the index of the log entry that wrote each key.
func (rep *Replica) IterateAt(prefix []byte, fn func(key, value []byte, index uint64) error) error {
	if rep.kv.DB == nil {
		return kvstate.ErrNoKeys
	}
	n := len(rep.kv.Prefix)
	return rep.kv.DB.Iterate(rep.kv.Key(prefix), func(key, value []byte, index uint64) error {
		return fn(key[n:], value, index)
	})
}

// notifyKV passes applied KV writes to Config.Watch.
func (rep *Replica) notifyKV(list []kvstate.Write) error {
	if rep.cfg.Watch == nil {
		return nil
	}
	for _, w := range list {
		for _, body := range w.Puts {
			entries, err := kvstate.DecodePuts(body)
			if err != nil {
				return err
			}
			rep.cfg.Watch(w.Index, entries)
		}
	}
	return nil
}

// ClearKV removes the keys of a closed group from the node's store.
func ClearKV(db *kv.Store, group uint32) error { return db.Clear(kvstate.Prefix(group)) }
