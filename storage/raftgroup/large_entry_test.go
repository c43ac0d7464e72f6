package raftgroup

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

func TestLibraryHoldsNoLargeEntryForAFollowerThatIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entries = 16
		c := newCluster(t, nodeOptions{})
		defer c.close(t)
		lead := c.anyLeader(t)
		leader, away := c.nodes[lead].group, c.nodes[(lead+1)%3]
		c.net.Isolate(away.id)

		c.nodes[lead].propose(t, "large", entries, largeEntry)
		synctest.Wait()

		for index := leader.LastIndex() - entries + 1; index <= leader.LastIndex(); index++ {
			var l raft.Log
			if err := (retryingStore{leader.store, leader}).GetLog(index, &l); err != nil || len(l.Data) > 0 {
				t.Errorf("entry %d: got %d bytes and error %v, want a placeholder", index, len(l.Data), err)
			}
		}
		c.net.Rejoin(away.id)
		c.waitEqual(t, lead, 0, 1, 2)
	})
}
