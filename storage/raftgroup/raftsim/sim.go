// Package raftsim is a deterministic Raft simulator for seeded tests.
package raftsim

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/wal"
)

// Sim simulates a single-voter group without the Raft library, goroutines, timers or a
// network. A proposal is appended and synced when Propose returns, and is applied at the
// next Step. The same calls produce the same bytes on disk, so a test can replay a history
// from a seed.
//
// It is not safe for concurrent use.
type Sim struct {
	log     *wal.Group
	machine raftgroup.Machine
	term    uint64
	next    uint64 // index of the next proposal
	applied uint64
	keep    int64
}

// simConfiguration is the fixed Raft configuration of a Sim.
var simConfiguration = raft.EncodeConfiguration(raft.Configuration{
	Servers: []raft.Server{{Suffrage: raft.Voter, ID: "sim", Address: "sim"}},
})

// NewSim starts a new term on the log. The machine must hold the state of the checkpoint
// restored (the zero Meta for none); Step applies the entries after it. keepBytes
// corresponds to Config.KeepBytes.
func NewSim(log *wal.Group, machine raftgroup.Machine, restored checkpoint.Meta, keepBytes int64) (*Sim, error) {
	if err := raftgroup.ReconcileLog(log, restored); err != nil {
		return nil, err
	}

	term, err := log.GetUint64([]byte(raftgroup.KeyCurrentTerm))
	if err != nil && !errors.Is(err, wal.ErrKeyNotFound) {
		return nil, err
	}

	s := &Sim{log: log, machine: machine, term: term + 1, applied: restored.Index, keep: keepBytes}
	if err := log.SetUint64([]byte(raftgroup.KeyCurrentTerm), s.term); err != nil {
		return nil, err
	}

	last, err := log.LastIndex()
	if err != nil {
		return nil, err
	}

	s.next = max(last, restored.Index) + 1
	// Mark the start of the term, like a leader's first entry.
	err = log.StoreLog(&raft.Log{Index: s.next, Term: s.term, Type: raft.LogNoop})
	if err != nil {
		return nil, err
	}
	s.next++
	return s, nil
}

// Propose appends a command. On error it calls failed before returning, with ErrUnknown if
// a crash may leave the entry in the log.
func (s *Sim) Propose(data []byte, failed func(error)) {
	err := s.log.StoreLog(&raft.Log{Index: s.next, Term: s.term, Type: raft.LogCommand, Data: data})
	if err != nil {
		failed(raftgroup.ClassifyError(err))
		return
	}
	s.next++
}

// Step applies everything appended so far and returns the number of commands.
func (s *Sim) Step() (int, error) {
	var entries []raftgroup.Entry
	for s.applied+1 < s.next {
		var l raft.Log
		if err := s.log.GetLog(s.applied+1, &l); err != nil {
			return 0, fmt.Errorf("raftgroup: entry %d: %w", s.applied+1, err)
		}
		if l.Type == raft.LogCommand {
			entries = append(entries, raftgroup.Entry{Index: l.Index, Term: l.Term, Data: l.Data})
		}
		s.applied = l.Index
	}
	if len(entries) > 0 {
		s.machine.Apply(entries)
	}

	return len(entries), nil
}

// Term returns the term of this Sim; each NewSim on a log has a higher one.
func (s *Sim) Term() uint64 { return s.term }

// Candidacy corresponds to Group.Candidacy.
func (s *Sim) Candidacy() uint64 { return s.term }

// LastIndex returns the index of the newest entry.
func (s *Sim) LastIndex() uint64 { return s.next - 1 }

// AppliedIndex returns the last index applied by Step.
func (s *Sim) AppliedIndex() uint64 { return s.applied }

// CheckpointMeta corresponds to Group.CheckpointMeta.
func (s *Sim) CheckpointMeta(index uint64) (checkpoint.Meta, error) {
	if index > s.applied {
		return checkpoint.Meta{}, fmt.Errorf("raftgroup: checkpoint at %d, applied is %d", index, s.applied)
	}
	term, err := s.log.Term(index)
	if err != nil {
		return checkpoint.Meta{}, fmt.Errorf("raftgroup: checkpoint at %d: %w", index, err)
	}
	return checkpoint.Meta{Index: index, Term: term, Configuration: simConfiguration, ConfigurationIndex: 1}, nil
}

// TruncatePrefix corresponds to Group.TruncatePrefix.
func (s *Sim) TruncatePrefix(index uint64) error {
	return raftgroup.TruncatePrefix(s.log, index, s.keep)
}
