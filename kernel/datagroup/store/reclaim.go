package store

import (
	"math"

	"github.com/trivium-mq/trivium/kernel"
)

var errWithheld = kernel.Errorf(kernel.CodeUnavailable, "", "", "the new leader waits for consumers to reclaim their messages")

// claimPeriod is the start of a term, in which the consumers of earlier leaders reclaim their
// records and the role of single active consumer. Only the shard uses it.
//
// A share group is withheld while it has an unclaimed record that may have been delivered. It
// then delivers, expires and drops nothing: a later record would overtake the unclaimed ones that
// no consumer has received.
type claimPeriod struct {
	enabled bool // see Config.AwaitClaims
	open    bool
	waiting []*shareGroup // that are withheld or defer their election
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
	for _, sh := range waiting {
		sh.withheld = false
		sh.policy.DeferElection = false
	}
	return waiting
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
		if !sh.gone {
			sh.group.SetPolicy(sh.policy)
			s.queue(sh)
			s.retry(sh)
		}
	}
}

// Reclaim continues the deliveries that the consumer got from an earlier leader, and reports for
// each record whether the consumer holds it now. It waits for the shard.
func (m *Consumer) Reclaim(records []kernel.RecordID) []bool {
	held := make([]bool, len(records))
	s, sh := m.shard, m.share
	s.call(func() {
		if sh.gone || sh.consumers[m.id] != m || !sh.withheld {
			return
		}
		for i, at := range records {
			if w := sh.window(at.Partition); w != nil {
				s.rankBelow(sh, w, at.Offset+1, math.MaxInt)
				held[i] = sh.group.Reclaim(m.id, at.Partition, at.Offset)
			}
		}
		s.touch(sh)
		s.resumeIfClaimed(sh)
	})
	return held
}

// resumeIfClaimed stops withholding a share group that has nothing left to claim.
func (s *shard) resumeIfClaimed(sh *shareGroup) {
	if sh.withheld && !sh.group.Unclaimed() {
		sh.withheld = false
		s.queue(sh)
		s.retry(sh)
	}
}
