package cluster

import (
	"cmp"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// TestNextChange checks which single membership change the leader makes next. Each node is
// one character.
func TestNextChange(t *testing.T) {
	voter := func(id string) raftgroup.Server { return raftgroup.Server{ID: id, Address: "at-" + id} }
	learner := func(id string) raftgroup.Server {
		return raftgroup.Server{ID: id, Address: "at-" + id, Learner: true}
	}
	type servers = []raftgroup.Server
	three := servers{voter("1"), voter("2"), voter("3")}
	plus := func(s raftgroup.Server) servers { return append(three[:3:3], s) }
	for _, tt := range []struct {
		name                               string
		members, down, unready, lost, gone string
		voters                             int
		have                               servers
		want                               change
	}{
		{name: "single node", members: "1", have: servers{{ID: "1", Address: "1"}}},
		{name: "addresses first", members: "12", have: servers{{ID: "1", Address: "1"}}, want: change{put, voter("1")}},
		{name: "new node becomes a learner", members: "12", have: servers{voter("1")}, want: change{put, learner("2")}},
		{name: "node without a replica is not added", members: "12", down: "2", have: servers{voter("1")}},
		{
			name:    "learners are added before any promotion",
			members: "123",
			have:    servers{voter("1"), learner("2")},
			want:    change{put, learner("3")},
		},
		{
			name:    "caught-up learner is promoted",
			members: "12",
			have:    servers{voter("1"), learner("2")},
			want:    change{put, voter("2")},
		},
		{
			name:    "lagging learner is skipped",
			members: "123",
			unready: "2",
			have:    servers{voter("1"), learner("2"), learner("3")},
			want:    change{put, voter("3")},
		},
		{name: "at most three voters", members: "1234", have: plus(learner("4"))},
		{name: "five voters", members: "12345", down: "5", voters: 5, have: plus(learner("4")), want: change{put, voter("4")}},
		{
			name:    "learner changed address",
			members: "12",
			have:    servers{voter("1"), {ID: "2", Address: "old", Learner: true}},
			want:    change{put, learner("2")},
		},
		{name: "learner is removed", members: "1", have: servers{voter("1"), learner("2")}, want: change{remove, learner("2")}},
		{name: "move waits for the replacement", members: "124", unready: "4", have: plus(learner("4"))},
		{name: "move promotes first", members: "124", have: plus(learner("4")), want: change{put, voter("4")}},
		{name: "move removes last", members: "124", have: plus(voter("4")), want: change{remove, voter("3")}},
		{
			name:    "removed dead node does not wait",
			members: "124",
			down:    "3",
			gone:    "3",
			have:    plus(learner("4")),
			want:    change{remove, voter("3")},
		},
		{name: "removal keeps a reachable quorum", members: "12", down: "2", gone: "3", have: three},
		{name: "removed leader transfers leadership first", members: "23", have: three, want: change{stepDown, voter("1")}},
		{name: "the last voter stays", members: "2", unready: "2", gone: "1", have: servers{voter("1"), learner("2")}},
		{
			name:    "successor of the last voter is promoted",
			members: "2",
			gone:    "1",
			have:    servers{voter("1"), learner("2")},
			want:    change{put, voter("2")},
		},
		{name: "lost voter stays without a learner", members: "123", down: "3", lost: "3", have: three},
		{
			name:    "learner replaces a lost voter",
			members: "1234",
			down:    "3",
			lost:    "3",
			have:    plus(learner("4")),
			want:    change{put, voter("4")},
		},
		{
			name:    "replaced voter is demoted",
			members: "1234",
			down:    "3",
			lost:    "3",
			have:    plus(voter("4")),
			want:    change{demote, voter("3")},
		},
	} {
		w := wanted{
			self:      "1",
			maxVoters: cmp.Or(tt.voters, 3),
			up:        func(id string) bool { return !strings.Contains(tt.down, id) },
			ready:     func(id string) bool { return !strings.Contains(tt.down+tt.unready, id) },
			lost:      func(id string) bool { return strings.Contains(tt.lost, id) },
			gone:      func(id string) bool { return strings.Contains(tt.gone, id) },
		}
		for _, id := range tt.members {
			w.members = append(w.members, voter(string(id)))
		}
		if got := w.next(tt.have); got != tt.want {
			t.Errorf("%s: got change %+v, want %+v", tt.name, got, tt.want)
		}
	}
}
