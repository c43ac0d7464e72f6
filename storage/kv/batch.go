package kv

import (
	"errors"
	"fmt"

	"github.com/dgraph-io/badger/v4"
)

// Batch gathers writes that are done together. It is for one goroutine and
// may be used again after Reset. Keys and values are kept until Commit and
// must not change before.
type Batch struct {
	ops []op

	// MaxIndex, if not 0, is a promise that spares a Put at a higher index a comparison:
	// no key has been written or deleted above it, but by this batch, in order.
	// NoTombstones spares it another: none is remembered as deleted, or is deleted by
	// this batch.
	MaxIndex     uint64
	NoTombstones bool
}

type op struct {
	key, value []byte
	index      uint64
	remove     bool
	upTo       uint64 // of a removal: what a higher index wrote stays; 0 = nothing does
}

// Put sets key to value, as of the log index.
func (b *Batch) Put(key, value []byte, index uint64) {
	b.ops = append(b.ops, op{key: key, value: value, index: index})
}

// Delete removes key, as of the log index.
func (b *Batch) Delete(key []byte, index uint64) {
	b.ops = append(b.ops, op{key: key, index: index, remove: true})
}

// DeleteUpTo removes key, as of the log index, unless a higher index than upTo (not
// 0) has written it.
func (b *Batch) DeleteUpTo(key []byte, index, upTo uint64) {
	b.ops = append(b.ops, op{key: key, index: index, remove: true, upTo: upTo})
}

// Len is the number of writes gathered.
func (b *Batch) Len() int { return len(b.ops) }

// Size is the number of bytes of keys and values gathered.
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

// Put is a batch of one.
func (s *Store) Put(key, value []byte, index uint64) error {
	return s.Commit(&Batch{ops: []op{{key: key, value: value, index: index}}})
}

// Delete is a batch of one.
func (s *Store) Delete(key []byte, index uint64) error {
	return s.Commit(&Batch{ops: []op{{key: key, index: index, remove: true}}})
}

// Commit does the writes of a batch in their order, leaving out those whose
// key was written or deleted at a higher index. It is visible at once. An error
// matching vfs.ErrNoSpace or vfs.ErrNoFiles means that the batch may be
// committed again. A batch larger than Badger's transactions (about 600
// KB, less what lies in values above 64 KB) is visible in parts.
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

// apply does one write in a transaction, if it is not outdated. Badger adds
// either all or nothing of a Set, and each key of ours may be set twice, so
// that doing it again in a new transaction is harmless.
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

// set is apply of a write that nothing newer stands against.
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
