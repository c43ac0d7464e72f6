package raftgroup

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/wakeup"
)

// syncer syncs a leader's entries while the library replicates them (Raft dissertation, 10.2.1).
// DESIGN.md has the invariants.
type syncer struct {
	g       *Group
	written chan struct{} // signals unsynced entries; capacity 1
	done    chan struct{} // closed when run returns
}

func newSyncer(g *Group) *syncer {
	return &syncer{g: g, written: make(chan struct{}, 1), done: make(chan struct{})}
}

// mayDefer reports whether the library may go on before the entries are synced. That is allowed only for a leader's
// commands in a group with other voters. A follower must sync first, because its response promises that the entries are
// durable. The library acts on entries other than commands without waiting for fsm.ApplyBatch. A sole voter has nothing
// to do during the sync.
//
// mayDefer runs on the library's main goroutine, which switches to the follower state before it stores another leader's
// entries.
func (s *syncer) mayDefer(logs []*raft.Log) bool {
	r := s.g.raft.Load()
	leads := r != nil && r.State() == raft.Leader
	onlyCommands := !slices.ContainsFunc(logs, func(l *raft.Log) bool { return l.Type != raft.LogCommand })
	return leads && onlyCommands && s.g.lease.hasOtherVoters()
}

// write appends entries and starts their sync. After an error they are not in the log, so they are
// never sent.
func (s *syncer) write(logs []*raft.Log) error {
	if err := s.g.cfg.Group.WriteLogs(logs); err != nil {
		return err
	}
	wakeup.Signal(s.written)
	return nil
}

func (s *syncer) run() {
	defer close(s.done)
	for range s.written {
		if err := s.g.cfg.Group.Sync(math.MaxUint64); err != nil {
			s.stepDown()
		}
	}
}

// stepDown ends the leadership after a failed sync. The library has no call for that, but steps down
// when it cannot store an entry, and the failed log refuses a barrier like every other write.
func (s *syncer) stepDown() {
	for {
		_ = s.g.Barrier(context.Background())
		if s.g.raft.Load().State() != raft.Leader {
			return
		}

		select {
		case <-time.After(s.g.cfg.Timing.Commit): // the library rejects barriers during a transfer
		case <-s.g.stop:
			return
		}
	}
}

// close waits for the last sync. The library must have stopped.
func (s *syncer) close() {
	close(s.written)
	<-s.done
}
