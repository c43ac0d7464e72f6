package wal

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

func TestLargeEntryIsSharedOnlyWhileItIsInUse(t *testing.T) {
	var entries largeEntries
	var got raft.Log
	stored := &raft.Log{Index: 7, Term: 2, Data: make([]byte, largeEntrySize+1)}
	entries.add(stored)

	runtime.GC()

	if entries.get(7, 3, &got) {
		t.Error("got the entry of another term")
	}
	if !entries.get(7, 2, &got) || &got.Data[0] != &stored.Data[0] || len(got.Data) != len(stored.Data) {
		t.Errorf("got %d bytes, want the data that was stored", len(got.Data))
	}

	got, stored.Data = raft.Log{}, nil
	runtime.GC()
	if entries.get(7, 2, &got) {
		t.Error("the data is still in memory, want it collected")
	}
}

// A stale register of a preempted goroutine can keep an entry alive, so the test does not require all to be collected.
func TestUnusedLargeEntriesAreCollectedWhileOthersAreAdded(t *testing.T) {
	const count = 16
	var entries largeEntries
	unused := make([]raft.Log, count)
	for index := range uint64(count) {
		unused[index] = raft.Log{Index: index, Data: make([]byte, largeEntrySize+1)}
		entries.add(&unused[index])
	}

	var stop atomic.Bool
	var added atomic.Int64
	var writer sync.WaitGroup
	writer.Go(func() {
		for next := (&raft.Log{Index: count, Data: make([]byte, largeEntrySize+1)}); !stop.Load(); added.Add(1) {
			entries.add(next)
		}
	})
	for added.Load() == 0 {
		runtime.Gosched()
	}
	clear(unused)
	runtime.GC()
	stop.Store(true)
	writer.Wait()

	kept := 0
	for index := range uint64(count) {
		if entries.get(index, 0, new(raft.Log)) {
			kept++
		}
	}
	if kept > count/2 {
		t.Errorf("got %d of %d unused entries in memory, want them collected", kept, count)
	}
}

func TestOnlyTheLatestLargeEntriesAreRemembered(t *testing.T) {
	var entries largeEntries
	data := make([]byte, largeEntrySize+1)

	for index := range uint64(2 * maxLargeEntries) {
		entries.add(&raft.Log{Index: index, Data: data})
	}

	for index := range uint64(2 * maxLargeEntries) {
		if got, want := entries.get(index, 0, new(raft.Log)), index >= maxLargeEntries; got != want {
			t.Errorf("entry %d is remembered: got %v, want %v", index, got, want)
		}
	}
	runtime.KeepAlive(data)
}
