package store

import (
	"context"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
)

var errWithheld = kernel.Errorf(kernel.CodeUnavailable, "", "", "the new leader waits for consumers to reclaim their messages")

// maxReserved bounds the records that one share group reserves. With more it stays withheld.
const maxReserved = 1 << 16

// claimPeriod is the start of a term, in which the consumers of earlier leaders reclaim their
// records and the role of single active consumer. Only the shard uses it.
//
// A share group is withheld while it has an unclaimed record that may have been delivered. It
// then delivers, expires and drops nothing: a later record would overtake the unclaimed ones that
// no consumer has received. It waits only for the processes that are logged as its holders. If
// those are silent and it has others, it reserves the unclaimed records and delivers later ones,
// unless it promises an order.
type claimPeriod struct {
	enabled bool // see Config.AwaitClaims
	open    bool
	waiting []*shareGroup // that are withheld, reserve records or defer their election

	awaited []kernel.ProcessID // that have not rejoined; nil means all
	silent  bool               // all of awaited are fenced
}

func (c *claimPeriod) awaits(id kernel.ProcessID) bool {
	return c.awaited == nil || slices.Contains(c.awaited, id)
}

// add makes a share group that is first used in this term wait for claims, if it can get any.
func (c *claimPeriod) add(sh *shareGroup) {
	if !c.open {
		return
	}
	sh.withheld = sh.group.Unclaimed()
	if sh.policy.SingleActive {
		sh.policy.DeferElection = true
		sh.group.SetPolicy(sh.policy)
	}
	if sh.withheld || sh.policy.DeferElection {
		c.waiting = append(c.waiting, sh)
	}
}

// close ends the period and returns the share groups that waited.
func (c *claimPeriod) close() []*shareGroup {
	waiting := c.waiting
	c.open = false
	c.waiting = nil
	c.awaited = nil
	c.silent = false
	return waiting
}

// stopWaiting ends the share group's part in the claim period.
func (sh *shareGroup) stopWaiting() {
	sh.withheld = false
	sh.policy.DeferElection = false
	sh.reserver = 0
}

// SetHolders replaces ShareGroupInfo.Holders. Errors: CodeNotFound, and CodeUnavailable if this node
// does not lead in term.
func (rep *Replica) SetHolders(ctx context.Context, term uint64, id ShareGroupID, holders []kernel.ProcessID) error {
	committed, err := rep.prop.commandIn(term, fsm.HoldersCommand(id, holders))
	if err != nil {
		return err
	}
	if _, err := result(ctx, committed); err != nil {
		return err
	}
	if sh := rep.shareGroup(id); sh != nil {
		s := sh.topic.shard
		s.ask(func() { s.reviewClaims(sh) })
	}
	return nil
}

// NarrowClaims makes the claim period of a term wait only for some processes, at least one. silent
// means that they are all fenced. It keeps awaited, does not block, and precedes all later calls.
func (rep *Replica) NarrowClaims(term uint64, awaited []kernel.ProcessID, silent bool) {
	for _, s := range rep.shards {
		s.ask(func() {
			if s.term != term || !s.claims.open {
				return
			}
			s.claims.awaited = awaited
			s.claims.silent = silent
			for _, sh := range s.claims.waiting {
				s.reviewClaims(sh)
			}
		})
	}
}

// reviewClaims lets a share group deliver as far as the processes that are still awaited allow.
func (s *shard) reviewClaims(sh *shareGroup) {
	c := &s.claims
	if c.awaited == nil || sh.gone || !sh.withheld && sh.reserver == 0 && !sh.policy.DeferElection {
		return
	}
	info, _ := s.shareGroupInfo(sh.ID)
	switch {
	case !slices.ContainsFunc(info.Holders, c.awaits):
		s.resumeUnclaimed(sh)
	case !c.silent || !sh.withheld || sh.reserver != 0 || sh.keepsOrder():
	case slices.ContainsFunc(info.Holders, func(id kernel.ProcessID) bool { return !c.awaits(id) }):
		s.reserveUnclaimed(sh)
	}
}

// keepsOrder reports whether later records must wait for the unclaimed ones. Under a retry policy,
// reserving a record would end its delay.
func (sh *shareGroup) keepsOrder() bool {
	return sh.policy.SingleActive || sh.policy.OrderBy != "" || sh.policy.Retry.Enabled()
}

// reserveUnclaimed gives the unclaimed records to a consumer that stands in for the silent ones.
func (s *shard) reserveUnclaimed(sh *shareGroup) {
	sh.reserver, _ = sh.group.Join(sharegroup.Options{Pull: true, Unthrottled: true, Timeout: kernel.Unlimited}) // a pull is never refused
	left := maxReserved
	for _, w := range sh.windows {
		for ; left > 0; left-- {
			offset, ok := w.Unclaimed()
			if !ok {
				break
			}
			s.rankBelow(sh, w, offset+1, math.MaxInt)
			if !sh.group.Reclaim(sh.reserver, w.part.Index, offset) {
				break
			}
		}
	}
	s.touch(sh)
	s.resumeIfClaimed(sh)
}

// resumeUnclaimed makes the unclaimed records of a share group available, and refuses later claims.
func (s *shard) resumeUnclaimed(sh *shareGroup) {
	reserver := sh.reserver
	sh.stopWaiting()
	if sh.gone {
		return
	}
	if reserver != 0 {
		_, _ = sh.group.Leave(reserver, false) // it has joined
		s.touch(sh)
	}
	sh.group.SetPolicy(sh.policy)
	s.queue(sh)
	s.retry(sh)
}

// EndClaims ends the claim period of a term. Unclaimed records become available, and later claims
// are refused. It does not block, and precedes all later calls.
func (rep *Replica) EndClaims(term uint64) {
	for _, s := range rep.shards {
		s.ask(func() {
			if s.term == term {
				s.endClaims()
			}
		})
	}
}

func (s *shard) endClaims() {
	for _, sh := range s.claims.close() {
		s.resumeUnclaimed(sh)
	}
}

// Reclaim continues the deliveries that the consumer got from an earlier leader, and reports for
// each record whether the consumer holds it now. It waits for the shard.
func (m *Consumer) Reclaim(records []kernel.RecordID) []bool {
	held := make([]bool, len(records))
	s, sh := m.shard, m.share
	s.call(func() {
		if sh.gone || sh.consumers[m.id] != m {
			return
		}
		for i, at := range records {
			w := sh.window(at.Partition)
			held[i] = sh.reserver != 0 && sh.group.Pass(sh.reserver, m.id, at.Partition, at.Offset)
			if !held[i] && w != nil && sh.withheld {
				s.rankBelow(sh, w, at.Offset+1, math.MaxInt)
				held[i] = sh.group.Reclaim(m.id, at.Partition, at.Offset)
			}
		}
		s.touch(sh)
		s.resumeIfClaimed(sh)
	})
	return held
}

// Settled reports for each record whether its settlement is committed. It waits for the shard.
func (m *Consumer) Settled(records []kernel.RecordID) []bool {
	settled := make([]bool, len(records))
	sh := m.share
	m.shard.call(func() {
		for i, at := range records {
			w := sh.window(at.Partition)
			settled[i] = w != nil && w.Settled(at.Offset)
		}
	})
	return settled
}

// resumeIfClaimed stops withholding a share group that has nothing left to claim.
func (s *shard) resumeIfClaimed(sh *shareGroup) {
	if sh.withheld && !sh.group.Unclaimed() {
		sh.withheld = false
		s.queue(sh)
		s.retry(sh)
	}
}
