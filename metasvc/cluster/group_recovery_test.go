package cluster

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func TestSurvivorHasTheMostData(t *testing.T) {
	for _, tt := range []struct {
		name string
		a, b *GroupInfo
		want string // empty for none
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
		v := &view{
			self:  "a",
			nodes: []*catalog.Node{{Raft: "a"}, {Raft: "b"}, {Raft: "c"}},
			infos: map[string]*Info{
				"a": {Attached: true, Groups: []*GroupInfo{tt.a}},
				"b": {Attached: true, Groups: []*GroupInfo{tt.b}},
			},
		}
		if got, err := v.survivor(&catalog.DataGroup{ID: 1}); got != tt.want {
			t.Errorf("%s: got survivor %q (%v), want %q", tt.name, got, err, tt.want)
		}
	}
}

func TestGroupStartsEmptyOnlyWithBothConsentsAndNoReplica(t *testing.T) {
	catalogReplica := &GroupInfo{Voters: []string{"a", "b", "c"}}
	for name, c := range map[string]struct {
		other                  *Info // of node b; node c is unreachable
		acceptLoss, startEmpty bool
		want                   string // part of the error
	}{
		"both":           {&Info{Attached: true}, true, true, ""},
		"neither":        {&Info{Attached: true}, false, false, "unreachable nodes: c"},
		"only the loss":  {&Info{Attached: true}, true, false, "--start-empty"},
		"only the start": {&Info{Attached: true}, false, true, "--accept-loss"},
		"a node starts":  {&Info{}, true, true, "node b is starting"},
		"a replica remains": {&Info{
			Attached: true,
			Groups:   []*GroupInfo{{Group: 1, Last: 5, Voters: []string{"b", "c"}}},
		}, true, true, "node b has a replica"},
	} {
		v := &view{
			self:  "a",
			state: &catalog.State{},
			nodes: []*catalog.Node{{ID: "a", Raft: "a"}, {ID: "b", Raft: "b"}, {ID: "c", Raft: "c"}},
			infos: map[string]*Info{"a": {Attached: true, Groups: []*GroupInfo{catalogReplica}}, "b": c.other},
		}

		survivor, err := v.approvedSurvivor(&catalog.DataGroup{ID: 1}, c.acceptLoss, c.startEmpty)

		if c.want == "" && (err != nil || survivor != "b") {
			t.Errorf("%s: got survivor %q (%v), want b, which has the fewest replicas", name, survivor, err)
		}
		if c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: got survivor %q (%v), want an error with %q", name, survivor, err, c.want)
		}
	}
}
