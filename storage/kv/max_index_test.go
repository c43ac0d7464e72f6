package kv

import "testing"

// The Batch.MaxIndex and Batch.NoTombstones hints must not let a replayed write overwrite a
// newer value.
func TestBatchHintsPreserveIndexOrder(t *testing.T) {
	s, err := OpenMemory()
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	key := []byte("k")
	commit := func(b *Batch) {
		t.Helper()
		if err := s.Commit(b); err != nil {
			t.Fatal(err)
		}
	}
	check := func(want string, at uint64, there bool) {
		t.Helper()
		value, index, ok, err := s.Get(key)
		if err != nil || ok != there || string(value) != want || index != at {
			t.Fatalf("Get = %q at index %d, %v, %v; want %q at index %d, %v", value, index, ok, err, want, at, there)
		}
	}
	b := &Batch{MaxIndex: 5, NoTombstones: true}
	b.Put(key, []byte("nine"), 9)
	commit(b)
	check("nine", 9, true)
	b.Reset()
	if b.MaxIndex != 0 || b.NoTombstones {
		t.Fatal("Reset did not clear MaxIndex and NoTombstones")
	}
	b.MaxIndex, b.NoTombstones = 9, true
	b.Put(key, []byte("seven"), 7) // an older write, as in log replay
	commit(b)
	check("nine", 9, true)
	b.Reset()
	b.MaxIndex = 9
	b.Delete(key, 10)
	b.Put(key, []byte("eleven"), 11)
	b.Delete(key, 12)
	b.Put(key, []byte("thirteen"), 13)
	commit(b)
	check("thirteen", 13, true)
	b.Reset()
	b.MaxIndex = 13
	b.Put(key, []byte("twelve"), 12)
	commit(b)
	check("thirteen", 13, true)
}
