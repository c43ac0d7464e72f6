package kvstate

import (
	"bytes"
	"errors"
	"path"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/storage/keyfile"
	"github.com/trivium-mq/trivium/storage/kv"
)

// Selector selects keys that leave in a split. Such a key consists of Prefix, Skip bytes and Name. If
// Slots is not empty, an MQTT client ID of one of those slots follows, and then a NUL or the end.
//
// Within one split, no selector's Prefix or NewPrefix may begin with a different Prefix or NewPrefix.
type Selector struct {
	Prefix []byte
	// NewPrefix, if not empty, replaces Prefix in the new group.
	NewPrefix []byte
	Skip      int
	Name      []byte
	Slots     []uint8
}

// selects reports whether s selects the key that has rest after s.Prefix.
func (s *Selector) selects(rest []byte) bool {
	rest, ok := bytes.CutPrefix(rest[min(s.Skip, len(rest)):], s.Name)
	if !ok || len(s.Slots) == 0 {
		return ok && len(rest) == 0
	}
	clientID, _, _ := bytes.Cut(rest, []byte{0})
	return bytes.IndexByte(s.Slots, byte(metacache.SlotOf(string(clientID)))) >= 0
}

func (s *Selector) newPrefix() []byte {
	if len(s.NewPrefix) > 0 {
		return s.NewPrefix
	}
	return s.Prefix
}

// eachSelected calls fn for the selected keys, in the order of their names in the new group. The
// arguments are valid only during the call.
func (s *State) eachSelected(selectors []Selector, fn func(key []byte, renamed keyfile.Entry) error) error {
	selectors = slices.SortedFunc(slices.Values(selectors), func(a, b Selector) int {
		return bytes.Compare(a.newPrefix(), b.newPrefix())
	})
	var renamed []byte
	for len(selectors) > 0 {
		first := &selectors[0]
		n := 1
		for n < len(selectors) && bytes.Equal(selectors[n].Prefix, first.Prefix) {
			n++
		}

		prefix := s.Key(first.Prefix)
		err := s.DB.Iterate(prefix, func(key, value []byte, index uint64) error {
			rest := key[len(prefix):]
			for i := range n {
				if selectors[i].selects(rest) {
					renamed = append(append(renamed[:0], first.newPrefix()...), rest...)
					return fn(key[len(s.Prefix):], keyfile.Entry{Key: renamed, Value: value, Index: index})
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		selectors = selectors[n:]
	}
	return nil
}

// ErrReplaced means that a checkpoint from a peer has replaced the keys that a split needs.
var ErrReplaced = errors.New("store: a checkpoint has replaced the KV state of the split")

// checkSplit returns an error unless the keys that leave still have their values as of the split at index. No later log
// entry writes those keys, so only a failed write or a loaded checkpoint can have changed that. The caller holds Mu.
func (s *State) checkSplit(index uint64) error {
	if err := s.failed.Load(); err != nil {
		return *err
	}
	if s.loaded >= index {
		return ErrReplaced
	}
	return nil
}

// Export writes the selected keys to a base file for the first checkpoint of a split's new group. dir is that group's
// directory, and index is the split's log index.
func (s *State) Export(selectors []Selector, dir string, index uint64) (Chain, error) {
	s.Mu.Lock()
	defer s.Mu.Unlock()

	if err := s.checkSplit(index); err != nil {
		return nil, err
	}
	dir = path.Join(dir, path.Base(s.Dir))
	if err := s.fs.MkdirAll(dir); err != nil {
		return nil, err
	}

	w, err := keyfile.Create(s.fs, dir, keyfile.Base, index)
	if err != nil {
		return nil, err
	}

	err = s.eachSelected(selectors, func(_ []byte, e keyfile.Entry) error { return w.Add(e) })
	if err != nil || w.Count() == 0 {
		return nil, errors.Join(err, w.Abort())
	}
	meta, err := w.Finish()
	return Chain{meta}, err
}

// removeBatch is the number of keys that Remove deletes in one commit.
const removeBatch = 1024

// Remove deletes the keys that have left in the split at index. It may be repeated.
func (s *State) Remove(selectors []Selector, index uint64) error {
	s.Mu.Lock()
	defer s.Mu.Unlock()

	if err := s.checkSplit(index); err != nil {
		return err
	}

	s.removed = index
	var batch kv.Batch
	var removed []kernel.KV
	commit := func() error {
		err := s.DB.Commit(&batch)
		s.Dirty.add(removed) // a commit that fails may have deleted some
		s.garbage.Add(batch.Freed())
		batch.Reset()
		removed = removed[:0]
		return err
	}

	err := s.eachSelected(selectors, func(key []byte, _ keyfile.Entry) error {
		batch.Delete(s.Key(key), index)
		removed = append(removed, kernel.KV{Key: bytes.Clone(key)})
		if len(removed) < removeBatch {
			return nil
		}
		return commit()
	})
	if err != nil || len(removed) == 0 {
		return err
	}
	return commit()
}
