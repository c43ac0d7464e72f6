package kv

import (
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"
)

// Batch collects writes for one Commit. It is not safe for concurrent use and may be
// reused after Reset. It retains keys and values, which must not change before Commit.
type Batch struct {
	ops []op

	// MaxIndex, if not 0, asserts that no key was written or deleted at a higher log
	// index, except by this batch in order. A Put above it then skips the index
	// comparison. NoTombstones asserts that the store has no tombstones and the batch no
	// deletions, which saves another lookup.
	MaxIndex     uint64
	NoTombstones bool
}

type op struct {
	key, value []byte
	index      uint64
	remove     bool
	upTo       uint64 // if not 0, a removal spares a value written at a higher index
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

// Reset empties the batch.
func (b *Batch) Reset() {
	clear(b.ops)
	*b = Batch{ops: b.ops[:0]}
}

// Put commits a single write.
func (s *Store) Put(key, value []byte, index uint64) error {
	return s.Commit(&Batch{ops: []op{{key: key, value: value, index: index}}})
}

// Delete commits a single deletion.
func (s *Store) Delete(key []byte, index uint64) error {
	return s.Commit(&Batch{ops: []op{{key: key, index: index, remove: true}}})
}

// Commit applies the writes in order, skipping those whose key was written or deleted at
// a higher index. After an error matching vfs.ErrNoSpace or vfs.ErrNoFiles the batch may
// be committed again. Commit is atomic unless the batch exceeds Badger's transaction
// limit (about 600 KB, not counting values above 64 KB).
func (s *Store) Commit(b *Batch) error {
	s.write.Lock()
	defer s.write.Unlock()
	if err := s.CheckSpace(b.Size()); err != nil {
		return err
	}
	tx := s.begin()
	defer func() { tx.discard() }()
	for i := range b.ops {
		o := &b.ops[i]
		err := o.apply(tx, b)
		if errors.Is(err, badger.ErrTxnTooBig) {
			if err = tx.commit(); err == nil {
				tx = s.begin()
				err = o.apply(tx, b)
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
	changes []blobChange // take effect on commit
	deleted int64        // bytes
}

type blobChange struct {
	key []byte
	id  blobID
}

func (s *Store) begin() *txn { return &txn{Txn: s.db.NewTransaction(true), store: s} }

func (tx *txn) put(storedKey []byte, o *op) error {
	raw, meta, id, err := tx.store.blobs.encode(o.value, o.index)
	if err != nil {
		return err
	}
	if err := tx.SetEntry(badger.NewEntry(storedKey, raw).WithMeta(meta)); err != nil {
		tx.store.blobs.remove(id)
		return err
	}
	tx.track(o.key, id)
	return nil
}

// remove deletes a key that exists.
func (tx *txn) remove(storedKey []byte, o *op) error {
	item, err := tx.Get(storedKey)
	if err != nil {
		return err
	}
	if err := tx.Delete(storedKey); err != nil {
		return err
	}
	tx.deleted += item.EstimatedSize()
	tx.track(o.key, 0)
	return nil
}

// track notes a write if it makes a blob or may replace one.
func (tx *txn) track(key []byte, id blobID) {
	if id != 0 || len(tx.changes) > 0 || tx.store.blobs.byKey[string(key)] != 0 {
		tx.changes = append(tx.changes, blobChange{key, id})
	}
}

func (tx *txn) commit() error {
	if err := tx.Commit(); err != nil {
		return err
	}
	for _, c := range tx.changes {
		tx.store.blobs.assign(c.key, c.id)
	}
	tx.changes = nil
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

// apply performs one write unless it is outdated. It is idempotent, so it can be
// repeated in a new transaction after ErrTxnTooBig.
func (o *op) apply(tx *txn, b *Batch) error {
	value := stored(kindValue, o.key)
	if !o.remove && b.MaxIndex > 0 && o.index > b.MaxIndex {
		if b.NoTombstones {
			return tx.put(value, o)
		}
		return o.set(tx, value)
	}
	deleted := stored(kindDeleted, o.key)
	at, present, err := indexOf(tx, value)
	if err != nil || present && (at > o.index || o.upTo > 0 && at > o.upTo) {
		return err
	}
	if o.upTo > 0 && !present {
		return nil
	}
	gone, wasDeleted, err := indexOf(tx, deleted)
	if err != nil || wasDeleted && gone > o.index {
		return err
	}
	if !o.remove {
		if wasDeleted {
			if err := tx.Delete(deleted); err != nil {
				return err
			}
		}
		return tx.put(value, o)
	}
	if err := tx.Set(deleted, encode(nil, o.index)); err != nil {
		return err
	}
	if present {
		return tx.remove(value, o)
	}
	return nil
}

// set performs a write that is known not to be outdated.
func (o *op) set(tx *txn, value []byte) error {
	deleted := stored(kindDeleted, o.key)
	_, err := tx.Get(deleted)
	if err == nil {
		err = tx.Delete(deleted)
	}
	if err != nil && !errors.Is(err, badger.ErrKeyNotFound) {
		return err
	}
	return tx.put(value, o)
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
