package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

// TestNextChange checks which single membership change the leader makes next.
func TestNextChange(t *testing.T) {
	voter := func(id string) raftgroup.Server { return raftgroup.Server{ID: id, Address: "at-" + id} }
	learner := func(id string) raftgroup.Server {
		return raftgroup.Server{ID: id, Address: "at-" + id, Learner: true}
	}
	type servers = []raftgroup.Server
	for _, tt := range []struct {
		name    string
		nodes   []string
		removed string
		unready string
		have    servers
		want    change
	}{
		{"single node", []string{"1"}, "", "", servers{{ID: "1", Address: "1"}}, change{}},
		{"addresses first", []string{"1", "2"}, "", "", servers{{ID: "1", Address: "1"}}, change{put, voter("1")}},
		{"new node becomes a learner", []string{"1", "2"}, "", "", servers{voter("1")}, change{put, learner("2")}},
		{"learners are added before any promotion", []string{"1", "2", "3"}, "", "", servers{voter("1"), learner("2")}, change{put, learner("3")}},
		{"caught-up learner is promoted", []string{"1", "2"}, "", "", servers{voter("1"), learner("2")}, change{put, voter("2")}},
		{"lagging learner is skipped", []string{"1", "2", "3"}, "", "2", servers{voter("1"), learner("2"), learner("3")}, change{put, voter("3")}},
		{"at most three voters", []string{"1", "2", "3", "4"}, "", "", servers{voter("1"), voter("2"), voter("3"), learner("4")}, change{}},
		{"voter changed address", []string{"1", "2"}, "", "", servers{voter("1"), {ID: "2", Address: "old"}}, change{put, voter("2")}},
		{"learner changed address", []string{"1", "2"}, "", "", servers{voter("1"), {ID: "2", Address: "old", Learner: true}}, change{put, learner("2")}},
		{"removal precedes promotion", []string{"1", "3"}, "2", "", servers{voter("1"), voter("2"), learner("3")}, change{remove, voter("2")}},
		{"learner is removed", []string{"1"}, "2", "", servers{voter("1"), learner("2")}, change{remove, learner("2")}},
		{"removed leader transfers leadership first", []string{"2", "3"}, "1", "", servers{voter("1"), voter("2"), voter("3")}, change{stepDown, voter("1")}},
		{"the last voter stays", []string{"2"}, "1", "2", servers{voter("1"), learner("2")}, change{}},
		{"successor of the last voter is promoted", []string{"2"}, "1", "", servers{voter("1"), learner("2")}, change{put, voter("2")}},
		{"unknown server is kept", []string{"1"}, "", "", servers{voter("1"), voter("x")}, change{}},
	} {
		w := wanted{self: "1", maxVoters: 3, removed: func(id string) bool { return id == tt.removed }, ready: func(id string) bool { return id != tt.unready }}
		for _, id := range tt.nodes {
			w.nodes = append(w.nodes, &catalog.Node{ID: id, Raft: id, Address: "at-" + id})
		}
		if got := w.next(tt.have); got != tt.want {
			t.Errorf("%s: got change %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

// TestFiveNodes checks that the catalog has five voters and the data group three, and
// that a removed data group voter is replaced.
func TestFiveNodes(t *testing.T) {
	first, err := start(t, newDir("1"), "")
	if err != nil {
		t.Fatal(err)
	}
	list := []*member{first}
	for i := 2; i <= 5; i++ {
		m, err := start(t, newDir(fmt.Sprint(i)), "", first.address())
		if err != nil {
			t.Fatal(err)
		}
		list = append(list, m)
	}
	voters := func(m *member, group int) []string { return m.node.Status().Groups[group].Voters }
	until(t, "five catalog voters and three data group voters", func() bool {
		for _, m := range list {
			if len(voters(m, 0)) != 5 || len(voters(m, 1)) != 3 {
				return false
			}
		}
		return true
	})
	gone := voters(first, 1)[2]
	at := slices.IndexFunc(list, func(m *member) bool { return m.dir.identity.Node == gone })
	if err := list[(at+1)%5].node.Remove(t.Context(), gone, false); err != nil {
		t.Fatal(err)
	}
	rest := slices.Delete(slices.Clone(list), at, at+1)
	until(t, "the removed voter is replaced", func() bool {
		for _, m := range rest {
			if len(voters(m, 0)) != 4 || len(voters(m, 1)) != 3 || slices.Contains(voters(m, 1), gone) {
				return false
			}
		}
		return true
	})
	propose(t, rest...)
}
