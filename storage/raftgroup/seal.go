package raftgroup

import (
	"context"

	"github.com/hashicorp/raft"
)

// A seal is a log entry after which no leader accepts proposals, for as long as Config.SealHolds says so. The entry has
// no data, its extension is a token that the caller chooses, and the Machine does not see it. A leader applies the log
// before it proposes, so every later leader knows the seal. No checkpoint has to record it, because a checkpoint is
// written at a command, and no command follows a seal that holds.

func isSeal(l *raft.Log) bool { return l.Type == raft.LogCommand && len(l.Extensions) > 0 }

// Seal commits a seal with a token that is not empty. Proposals fail with ErrNotApplied from the start of the call, even
// if it fails. It succeeds only on the leader.
func (g *Group) Seal(ctx context.Context, token string) error {
	g.gate.Lock() // every earlier proposal has reached the library
	g.proposedSeal.Store(&token)
	g.gate.Unlock()

	return g.call(ctx, func(r *raft.Raft) raft.Future { return r.ApplyLog(raft.Log{Extensions: []byte(token)}, 0) })
}

// CommittedSeal returns the token of the last applied command if that is a seal, and otherwise "".
func (g *Group) CommittedSeal() string {
	if token := g.fsm.seal.Load(); token != nil {
		return *token
	}
	return ""
}

// Sealed reports whether proposals fail because of a seal.
func (g *Group) Sealed() bool {
	if proposed := g.proposedSeal.Load(); proposed != nil {
		if g.cfg.SealHolds(*proposed) {
			return true
		}
		g.proposedSeal.CompareAndSwap(proposed, nil)
	}

	committed := g.CommittedSeal()
	return committed != "" && g.cfg.SealHolds(committed)
}

// noteCommand keeps track of the last command, and reports whether it is meant for the Machine.
func (f *fsm) noteCommand(l *raft.Log) (forMachine bool) {
	if isSeal(l) {
		f.seal.Store(new(string(l.Extensions)))
		return false
	}

	if f.seal.Load() != nil {
		f.seal.Store(nil)
	}
	return true
}
