package kv

import (
	"sync"
	"testing"
)

// Background scans may still be running when a node shuts down.
func TestReadsDuringClose(t *testing.T) {
	for range 20 {
		s, err := OpenMemory()
		if err != nil {
			t.Fatal(err)
		}

		var started, readers sync.WaitGroup
		for range 4 {
			started.Add(1)
			readers.Go(func() {
				started.Done()
				for s.Iterate(nil, func(_, _ []byte, _ uint64) error { return nil }) == nil {
				}
			})
		}

		started.Wait()
		if err := s.Close(); err != nil {
			t.Errorf("Close = %v, want success", err)
		}
		readers.Wait()
	}
}
