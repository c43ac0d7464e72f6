package kv

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// A missing directory has the same effect on Badger as a volume without inodes.
func TestStoreReturnsErrorsAfterFailingToCreateAMemTable(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "kv")
	s, err := Open(dir, nil)
	must(t, err)
	must(t, os.Rename(dir, dir+".away"))

	value := make([]byte, valueThreshold/2)
	for i := 0; err == nil; i++ {
		err = s.Put(fmt.Append(nil, i), value, 1)
	}
	must(t, os.Rename(dir+".away", dir))

	_, _, _, getErr := s.Get([]byte("0"))
	_, _, firstErr := s.First(nil, nil)
	for call, err := range map[string]error{
		"Get":     getErr,
		"First":   firstErr,
		"Iterate": s.Iterate(nil, func(_, _ []byte, _ uint64) error { return nil }),
		"Put":     s.Put([]byte("k"), nil, 2),
		"Clear":   s.Clear(nil),
	} {
		if !errors.Is(err, errBroken) {
			t.Errorf("%s: got %v, want %v", call, err, errBroken)
		}
	}
	must(t, s.Close())
}
