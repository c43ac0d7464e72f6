package store

import (
	"context"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/sharegroup"
)

var errWithheld = kernel.NewError(kernel.CodeUnavailable, "the new leader waits for consumers to reclaim their messages")

// maxReserved bounds the records that one share group reserves. A group with more unclaimed records stays withheld; see
// claimPeriod.
const maxReserved = 1 << 16

// claimPeriod is the start of a term, in which the consumers of earlier leaders reclaim their
// records and the role of single active consumer. Only the shard uses it.
//
// A share group is withheld while it has an unclaimed record that may have been delivered. It then delivers, expires and
// drops nothing: a later record would overtake the unclaimed ones that no consumer has received. It waits only for the
// processes that are logged as its holders. If the holders that have not answered are all fenced and the group has other
// holders, it reserves the unclaimed records for the fenced ones and delivers later records, unless it promises an order
// (see keepsOrder).
type claimPeriod struct {
	enabled bool // see Config.AwaitClaims
	open    bool
	waiting []*shareGroup // groups that are withheld, reserve records or defer their election

	awaited []kernel.ProcessID // processes that have not rejoined; nil means all
	silent  bool               // all of awaited are fenced
}

func (c *claimPeriod) awaits(id kernel.ProcessID) bool {
	return c.awaited == nil || slices.Contains(c.awaited, id)
}

// add makes a share group that is first used in this term wait for claims, if it can get any.
func (c *claimPeriod) add(sg *shareGroup) {
	if !c.open {
		return
	}
	sg.withheld = sg.group.Unclaimed()
	if sg.policy.SingleActive {
		sg.policy.DeferElection = true
		sg.group.SetPolicy(sg.policy)
	}
	if sg.withheld || sg.policy.DeferElection {
		c.waiting = append(c.waiting, sg)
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
func (sg *shareGroup) stopWaiting() {
	sg.withheld = false
	sg.policy.DeferElection = false
	sg.reserver = 0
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
	if sg := rep.shareGroup(id); sg != nil {
		s := sg.topic.shard
		s.ask(func() { s.reviewClaims(sg) })
	}
	return nil
}

// NarrowClaims makes the claim period of a term wait only for some processes, at least one. silent means that they are
// all fenced. NarrowClaims retains the slice awaited. It does not block, and takes effect before any later call.
func (rep *Replica) NarrowClaims(term uint64, awaited []kernel.ProcessID, silent bool) {
	for _, s := range rep.shards {
		s.ask(func() {
			if s.term != term || !s.claims.open {
				return
			}
			s.claims.awaited = awaited
			s.claims.silent = silent
			for _, sg := range s.claims.waiting {
				s.reviewClaims(sg)
			}
		})
	}
}

// reviewClaims lets a share group deliver as far as the processes that are still awaited allow.
func (s *shard) reviewClaims(sg *shareGroup) {
	c := &s.claims
	if c.awaited == nil || sg.gone || (!sg.withheld && sg.reserver == 0 && !sg.policy.DeferElection) {
		return
	}
	info, _ := s.shareGroupInfo(sg.ID)
	switch {
	case !slices.ContainsFunc(info.Holders, c.awaits):
		s.resumeUnclaimed(sg)
	case !c.silent || !sg.withheld || sg.reserver != 0 || sg.keepsOrder():
	case slices.ContainsFunc(info.Holders, func(id kernel.ProcessID) bool { return !c.awaits(id) }):
		s.reserveUnclaimed(sg)
	}
}

// keepsOrder reports whether later records must wait for the unclaimed ones. If records may be
// delayed, reserving one would end its delay.
func (sg *shareGroup) keepsOrder() bool {
	return sg.policy.SingleActive || sg.policy.OrderBy != "" || sg.mayDelay()
}

// reserveUnclaimed gives the unclaimed records to an internal consumer, shareGroup.reserver, which holds them on behalf
// of the fenced holders.
func (s *shard) reserveUnclaimed(sg *shareGroup) {
	// a pull is never refused
	sg.reserver, _ = sg.group.Join(sharegroup.Options{Pull: true, Unthrottled: true, Timeout: kernel.Unlimited})
	left := maxReserved
	for _, w := range sg.windows {
		for ; left > 0; left-- {
			offset, ok := w.Unclaimed()
			if !ok {
				break
			}
			s.rankBelow(sg, w, offset+1, math.MaxInt)
			if !sg.group.Reclaim(sg.reserver, w.part.Index, offset) {
				break
			}
		}
	}
	s.markChanged(sg)
	s.resumeIfClaimed(sg)
}

// resumeUnclaimed makes the unclaimed records of a share group available, and refuses later claims.
func (s *shard) resumeUnclaimed(sg *shareGroup) {
	reserver := sg.reserver
	sg.stopWaiting()
	if sg.gone {
		return
	}
	if reserver != 0 {
		_, _ = sg.group.Leave(reserver, false) // it has joined
		s.markChanged(sg)
	}
	sg.group.SetPolicy(sg.policy)
	s.queue(sg)
	s.serveParkedAcquires(sg)
}

// EndClaims ends the claim period of a term. Unclaimed records become available, and later claims are refused. It does
// not block, and takes effect before any later call.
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
	for _, sg := range s.claims.close() {
		s.resumeUnclaimed(sg)
	}
}

// Reclaim continues the deliveries that the consumer got from an earlier leader, and reports for
// each record whether the consumer holds it now. It waits for the shard.
func (c *Consumer) Reclaim(records []kernel.RecordID) []bool {
	held := make([]bool, len(records))
	s, sg := c.shard, c.share
	s.call(func() {
		if sg.gone || sg.consumers[c.id] != c {
			return
		}

		for i, at := range records {
			w := sg.window(at.Partition)
			held[i] = sg.reserver != 0 && sg.group.Pass(sg.reserver, c.id, at.Partition, at.Offset)
			if !held[i] && w != nil && sg.withheld {
				s.rankBelow(sg, w, at.Offset+1, math.MaxInt)
				held[i] = sg.group.Reclaim(c.id, at.Partition, at.Offset)
			}
		}
		s.markChanged(sg)
		s.resumeIfClaimed(sg)
	})
	return held
}

// Settled reports for each record whether its settlement is committed. It waits for the shard.
func (c *Consumer) Settled(records []kernel.RecordID) []bool {
	settled := make([]bool, len(records))
	sg := c.share
	c.shard.call(func() {
		for i, at := range records {
			w := sg.window(at.Partition)
			settled[i] = w != nil && w.Settled(at.Offset)
		}
	})
	return settled
}

// resumeIfClaimed stops withholding a share group that has nothing left to claim.
func (s *shard) resumeIfClaimed(sg *shareGroup) {
	if sg.withheld && !sg.group.Unclaimed() {
		sg.withheld = false
		s.queue(sg)
		s.serveParkedAcquires(sg)
	}
}
