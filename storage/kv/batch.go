package kv

import (
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"
)

// Batch collects writes for one Commit. It is not safe for concurrent use and may be
// reused after Reset. It retains keys and values, which must not change before Commit.
type Batch struct {
	ops   []op
	freed int64
}

type op struct {
	key, value []byte
	index      uint64
	remove     bool
	upTo       uint64 // if not 0, the removal skips a value that was written at an index above upTo
}

// Put sets key to value, as of the log index.
func (b *Batch) Put(key, value []byte, index uint64) {
	b.ops = append(b.ops, op{key: key, value: value, index: index})
}

// Delete removes key, as of the log index.
func (b *Batch) Delete(key []byte, index uint64) {
	b.ops = append(b.ops, op{key: key, index: index, remove: true})
}

// DeleteUpTo removes key as of the log index, unless it was written at an index above
// upTo. upTo must not be 0.
func (b *Batch) DeleteUpTo(key []byte, index, upTo uint64) {
	b.ops = append(b.ops, op{key: key, index: index, remove: true, upTo: upTo})
}

// Len returns the number of writes.
func (b *Batch) Len() int { return len(b.ops) }

// Size returns the total size of the keys and values in bytes.
func (b *Batch) Size() (n int) {
	for i := range b.ops {
		n += len(b.ops[i].key) + len(b.ops[i].value)
	}
	return n
}

// Freed estimates the bytes that Commit has deleted, and those of the large values that it has replaced.
func (b *Batch) Freed() int64 { return b.freed }

// Reset empties the batch.
func (b *Batch) Reset() {
	b.freed = 0
	clear(b.ops)
	b.ops = b.ops[:0]
}

// Put commits a single write.
func (s *Store) Put(key, value []byte, index uint64) error {
	return s.Commit(&Batch{ops: []op{{key: key, value: value, index: index}}})
}

// Delete commits a single deletion.
func (s *Store) Delete(key []byte, index uint64) error {
	return s.Commit(&Batch{ops: []op{{key: key, index: index, remove: true}}})
}

// Commit applies the writes in order, whatever the indexes at which their keys were written.
// After an error matching vfs.ErrNoSpace or vfs.ErrNoFiles the batch may
// be committed again. Commit is atomic unless the batch exceeds Badger's transaction
// limit (about 600 KB, not counting values above 64 KB).
func (s *Store) Commit(b *Batch) error {
	s.write.Lock()
	defer s.write.Unlock()

	if s.broken {
		return fmt.Errorf("kv: commit: %w", errBroken)
	}
	if err := s.CheckSpace(b.Size()); err != nil {
		return err
	}
	tx := s.begin(b)
	defer func() { tx.discard() }()

	for i := range b.ops {
		o := &b.ops[i]
		err := o.apply(tx)
		if errors.Is(err, badger.ErrTxnTooBig) {
			if err = tx.commit(); err == nil {
				tx = s.begin(b)
				err = o.apply(tx)
			}
		}
		if err != nil {
			return fmt.Errorf("kv: write %q at %d: %w", o.key, o.index, err)
		}
	}
	if err := tx.commit(); err != nil {
		return fmt.Errorf("kv: commit: %w", err)
	}
	return nil
}

// txn is a write transaction that keeps the blobs consistent with the database.
type txn struct {
	*badger.Txn
	store   *Store
	batch   *Batch
	changes []blobChange // take effect on commit
	deleted int64        // estimated size of the deleted entries, in bytes
}

type blobChange struct {
	key []byte
	blob
}

func (s *Store) begin(b *Batch) *txn { return &txn{Txn: s.db.NewTransaction(true), store: s, batch: b} }

func (tx *txn) put(storedKey []byte, o *op) error {
	raw, meta, id, err := tx.store.blobs.encode(o.value, o.index)
	if err != nil {
		return err
	}
	if err := tx.SetEntry(badger.NewEntry(storedKey, raw).WithMeta(meta)); err != nil {
		tx.store.blobs.remove(id)
		return err
	}
	tx.track(o.key, blob{id, int64(len(o.value))})
	return nil
}

// sizeSample is the sampling interval for the size of deleted entries: only every sizeSample-th deletion looks up its
// entry. A lookup costs several times as much as the deletion, and only the approximate sum matters. The interval is
// prime, so that the sample does not always hit the same key of objects that have several keys.
const sizeSample = 13

func (tx *txn) remove(storedKey []byte, o *op) error {
	tx.store.deletions++
	if tx.store.deletions%sizeSample == 0 {
		item, err := tx.Get(storedKey)
		if err == nil {
			tx.deleted += sizeSample * item.EstimatedSize()
		} else if !errors.Is(err, badger.ErrKeyNotFound) {
			return err
		}
	}

	if err := tx.Delete(storedKey); err != nil {
		return err
	}
	tx.track(o.key, blob{})
	return nil
}

// track records a write in tx.changes if the write creates a blob or may replace a blob.
func (tx *txn) track(key []byte, to blob) {
	if to.id != 0 || len(tx.changes) > 0 || tx.store.blobs.byKey[string(key)].id != 0 {
		tx.changes = append(tx.changes, blobChange{key, to})
	}
}

func (tx *txn) commit() error {
	if err := tx.Commit(); err != nil {
		tx.store.broken = tx.store.isBroken()
		return err
	}
	for _, c := range tx.changes {
		tx.batch.freed += tx.store.blobs.assign(c.key, c.blob)
	}
	tx.changes = nil
	tx.batch.freed += tx.deleted
	if tx.deleted > 0 {
		tx.store.noteDeleted(tx.deleted)
	}
	return nil
}

// discard rolls the transaction back, unless it was committed.
func (tx *txn) discard() {
	tx.Discard()
	for _, c := range tx.changes {
		tx.store.blobs.remove(c.id)
	}
}

// apply performs one write. It is idempotent, so it can be repeated in a new transaction
// after ErrTxnTooBig.
func (o *op) apply(tx *txn) error {
	key := stored(kindValue, o.key)
	if !o.remove {
		return tx.put(key, o)
	}
	if o.upTo > 0 {
		if at, present, err := indexOf(tx, key); !present || at > o.upTo {
			return err
		}
	}
	return tx.remove(key, o)
}

func indexOf(tx *txn, key []byte) (index uint64, ok bool, err error) {
	item, err := tx.Get(key)
	if errors.Is(err, badger.ErrKeyNotFound) {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, err
	}
	err = item.Value(func(raw []byte) error {
		_, index, err = decode(raw)
		return err
	})
	return index, err == nil, err
}
