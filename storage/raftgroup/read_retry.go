package raftgroup

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/wal"
)

// The library panics if it cannot read an entry while it starts, or an entry that it is about to apply. It tolerates
// read errors everywhere else.
const (
	// readPatience limits the attempts to read an entry for the state machine. The group handles no requests
	// meanwhile, but a leader's heartbeats go on, so an unlimited wait would prevent a failover.
	readPatience = 10 * time.Second
	readPause    = 50 * time.Millisecond
)

// retryingStore is the library's log store. It repeats the reads that must not fail. conflict.go has its writes.
type retryingStore struct {
	*store
	group *Group
}

// readError marks the failure of a read, so that recoverReadError can tell the resulting panic from other panics.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

// GetLog implements raft.LogStore.
func (s retryingStore) GetLog(index uint64, l *raft.Log) error {
	if s.setPlaceholder(index, l) {
		return nil
	}

	err := s.store.GetLog(index, l)
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}

	if r := s.group.raft.Load(); r != nil && r.AppliedIndex() < index && index <= r.CommitIndex() {
		s.group.cfg.Logger.Error().Err(err).Uint32("data_group", s.ID()).Uint64("index", index).
			Msgf("failed to read a committed entry; the node stops unless a read succeeds within %v", readPatience)
		for waited := time.Duration(0); err != nil && !errors.Is(err, wal.ErrFailed) &&
			waited < readPatience; waited += readPause {
			time.Sleep(readPause)
			err = s.store.GetLog(index, l)
		}
	}
	if err != nil {
		return readError{fmt.Errorf("read entry %d: %w", index, err)}
	}
	return nil
}

// recoverReadError turns the library's panic for a failed read into *err. It must be deferred.
func recoverReadError(err *error) {
	switch p := recover().(type) {
	case nil:
	case readError:
		*err = p
	default:
		panic(p)
	}
}
