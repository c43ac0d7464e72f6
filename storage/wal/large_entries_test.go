package wal

import (
	"runtime"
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
