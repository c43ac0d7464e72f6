package cluster

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// zoneLayouts has one letter per node, which names its zone.
var zoneLayouts = []string{"abc", "aabc", "aaabc", "aabbc", "aabbcc", "aaaaabc", "aaabbbccc", "aabbccdd", "aabbccddee"}

func shuffled(layout string, seed uint64) []byte {
	zones := []byte(layout)
	rand.New(rand.NewPCG(seed, 0)).Shuffle(len(zones), func(i, j int) { zones[i], zones[j] = zones[j], zones[i] })
	return zones
}

// convergeVoters applies the changes of a catalog leader until there are none.
func convergeVoters(t *testing.T, w *wanted, have []raftgroup.Server) []raftgroup.Server {
	t.Helper()
	for range 100 {
		c := w.next(have)
		if c.act == nothing {
			return have
		}
		have = slices.DeleteFunc(have, func(s raftgroup.Server) bool { return s.ID == c.server.ID })
		c.server.Learner = c.server.Learner || c.act == demote
		have = append(have, c.server)
	}

	t.Fatalf("the voters do not converge: %v", have)
	return nil
}

func TestCatalogSurvivesTheLossOfAZoneInAnyJoinOrder(t *testing.T) {
	yes, no := func(string) bool { return true }, func(string) bool { return false }
	for _, layout := range zoneLayouts {
		for seed := range uint64(30) {
			zones := shuffled(layout, seed)
			w := wanted{
				self:  "0",
				up:    yes,
				ready: yes,
				lost:  no,
				gone:  yes,
				zone: func(id string) string {
					i, _ := strconv.Atoi(id)
					return string(zones[i])
				},
			}

			have := []raftgroup.Server{{ID: "0"}}
			for i := range zones {
				w.members = append(w.members, raftgroup.Server{ID: fmt.Sprint(i)})
				w.maxVoters = w.catalogVoterCount()
				have = convergeVoters(t, &w, have)
			}

			voters := slices.DeleteFunc(have, func(s raftgroup.Server) bool { return s.Learner })
			for _, s := range voters {
				if inZone := 1 + w.votersBeside(s.ID, voters); len(voters) != w.maxVoters || 2*inZone >= len(voters) {
					t.Fatalf("zones %s: %d of the voters %v share a zone, want a minority of %d",
						zones, inZone, voters, w.maxVoters)
				}
			}
		}
	}
}
