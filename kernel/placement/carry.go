package placement

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/kvstate"
	"github.com/trivium-mq/trivium/storage/record"
)

// AppendWithKV is Append with KV writes in the same log entry, so both happen or
// neither, in record order. Get sees the writes when the completion runs. With a nil set
// only the writes are made.
//
// The writes are also made for a duplicate, and when a full target rejects the record,
// unless the key names a session. Errors are those of Append and Put.
func (g *Group) AppendWithKV(set *TargetSet, r *kernel.Record, puts []KV, once kernel.IdempotencyKey, done kernel.Completion, token uint64) error {
	if g.keyed.DB == nil {
		return kvstate.ErrNoKeys
	}
	size, err := g.putSize(puts)
	if err != nil {
		return err
	}
	if set != nil {
		size += record.EncodedSize(r)
	}
	if size > 2*g.limits.RecordBytes {
		return errTooLarge
	}
	if err := g.keyed.DB.Room(size); err != nil {
		return kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return g.publish(&publication{set: set, r: r, key: once, command: putCommand(puts), done: done, token: token})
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
