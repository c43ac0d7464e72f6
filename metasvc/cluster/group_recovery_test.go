package cluster

import (
	"testing"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func TestSurvivorHasTheMostData(t *testing.T) {
	for _, tt := range []struct {
		name string
		a, b *GroupInfo
		want string // empty for an error
	}{
		{"longer log", &GroupInfo{Last: 5}, &GroupInfo{Last: 6}, "b"},
		{"later term before a longer log", &GroupInfo{Last: 5, LastTerm: 3}, &GroupInfo{Last: 9, LastTerm: 2}, "a"},
		{"all segments before a longer log", &GroupInfo{Last: 5, FullyReplicated: true}, &GroupInfo{Last: 9}, "a"},
		{"later epoch first", &GroupInfo{Last: 5, Epoch: 1}, &GroupInfo{Last: 9, FullyReplicated: true}, "a"},
		{"only empty replicas", &GroupInfo{}, &GroupInfo{}, ""},
		{"a leader", &GroupInfo{Last: 5, Leads: true}, &GroupInfo{Last: 5}, ""},
		{"a quorum during an election", &GroupInfo{Last: 6, Voters: []string{"a", "b", "c"}}, &GroupInfo{Last: 5}, ""},
	} {
		tt.a.Group, tt.b.Group = 1, 1
		v := &view{self: "a", nodes: []*catalog.Node{{Raft: "a"}, {Raft: "b"}, {Raft: "c"}}, infos: map[string]*Info{
			"a": {Attached: true, Groups: []*GroupInfo{tt.a}},
			"b": {Attached: true, Groups: []*GroupInfo{tt.b}},
		}}
		if got, err := v.survivor(&catalog.DataGroup{ID: 1}); got != tt.want {
			t.Errorf("%s: got survivor %q (%v), want %q", tt.name, got, err, tt.want)
		}
	}
}
