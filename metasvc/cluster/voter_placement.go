package cluster

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// catalogVoterCount returns how many voters the catalog should have. Five voters tolerate more failed nodes than three.
// The catalog still keeps three if they would survive the loss of a zone and five would not.
func (w *wanted) catalogVoterCount() int {
	if len(w.members) < maxCatalogVoters || (w.survivesZoneLoss(catalogVoters) && !w.survivesZoneLoss(maxCatalogVoters)) {
		return catalogVoters
	}
	return maxCatalogVoters
}

// survivesZoneLoss reports whether that many voters can be chosen so that each zone has a minority.
func (w *wanted) survivesZoneLoss(voters int) bool {
	inZone := map[string]int{}
	eligible := 0
	for _, m := range w.members {
		zone := w.zone(m.ID)
		inZone[zone]++
		eligible += count(zone == "" || inZone[zone] <= voters/2)
	}
	return eligible >= voters
}

// votersBeside counts the other voters in a node's zone. A node without a zone shares it with none.
func (w *wanted) votersBeside(id string, have []raftgroup.Server) (voters int) {
	if w.zone == nil || w.zone(id) == "" {
		return 0
	}
	for _, s := range have {
		voters += count(!s.Learner && s.ID != id && w.zone(s.ID) == w.zone(id))
	}
	return voters
}

// spreadVotes returns the next change that moves a vote out of the zone with the most voters: it
// promotes a learner in another zone, and then demotes a voter. spare reports whether a quorum is
// reachable without a voter.
func (w *wanted) spreadVotes(have []raftgroup.Server, spare func(raftgroup.Server) bool) change {
	others := slices.DeleteFunc(slices.Clone(have), func(s raftgroup.Server) bool { return s.Learner || s.ID == w.self })
	if len(others) == 0 {
		return change{}
	}

	crowded := slices.MaxFunc(others, func(a, b raftgroup.Server) int {
		return cmp.Or(w.votersBeside(a.ID, have)-w.votersBeside(b.ID, have), count(w.up(b.ID))-count(w.up(a.ID)))
	})
	beside := w.votersBeside(crowded.ID, have)
	if beside > 0 && len(others) >= w.maxVoters && spare(crowded) {
		return change{demote, crowded}
	}
	if s, ok := w.bestLearner(have); ok && len(others) < w.maxVoters && w.votersBeside(s.ID, have) < beside {
		s.Learner = false
		return change{put, s}
	}
	return change{}
}
