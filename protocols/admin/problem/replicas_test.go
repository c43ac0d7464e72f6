package problem

import (
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

func TestGroupWithTooFewCompleteVotersIsExposed(t *testing.T) {
	two, three := []string{"1", "2"}, []string{"1", "2", "3"}
	for name, c := range map[string]struct {
		group       kernel.ClusterGroup
		third       kernel.ClusterNode
		aside       string
		now, minute Severity // empty for no problem
		text        string
	}{
		"complete": {group: kernel.ClusterGroup{Voters: three, Replicas: three}},
		"its third node leaves": {
			group: kernel.ClusterGroup{Voters: two, Replicas: two},
			third: kernel.ClusterNode{Removal: &kernel.NodeRemoval{}},
		},
		"a voter is down": {kernel.ClusterGroup{Voters: three, Replicas: three, Lagging: three[2:]},
			kernel.ClusterNode{State: kernel.NodeUnreachable}, "", Error, Error, "Bring"},
		"a voter catches up": {kernel.ClusterGroup{
			Voters:   three,
			Replicas: three,
			Lagging:  three[2:],
		}, kernel.ClusterNode{}, "", Warning, Warning, "catching up"},
		"a new node catches up": {kernel.ClusterGroup{Voters: two, Replicas: three},
			kernel.ClusterNode{}, "", Warning, Warning, "catching up"},
		"a voter has no space": {kernel.ClusterGroup{
			Voters:   three,
			Replicas: three,
			Lagging:  three[2:],
		}, kernel.ClusterNode{Low: true}, "", Error, Error, "disk space"},
		"no node gets a replica": {kernel.ClusterGroup{Voters: two, Replicas: two},
			kernel.ClusterNode{}, "", Warning, Error, "no room"},
		"corrupt data has room": {kernel.ClusterGroup{Voters: two, Replicas: two},
			kernel.ClusterNode{}, "data/corrupt-17", Warning, Error, "data/corrupt-17"},
	} {
		t.Run(name, func(t *testing.T) {
			c.group.Group, c.group.Ready, c.third.Name = 1, true, "3"
			cluster := kernel.ClusterStatus{
				ReplicationFactor: 3,
				Nodes:             []kernel.ClusterNode{{Name: "1"}, {Name: "2"}, c.third},
				Groups:            []kernel.ClusterGroup{c.group},
			}

			figures := &statuspb.NodeFigures{Name: "3"}
			if c.aside != "" {
				figures.SetAside = [][]byte{[]byte(c.aside)}
			}

			start := time.Now()
			found := missingReplicas(&cluster, []*statuspb.NodeFigures{figures})
			first := date(found, nil, start)
			later := date(found, first, start.Add(time.Minute))
			if c.now == "" {
				if len(found) > 0 {
					t.Errorf("got %+v, want no problem", found)
				}
				return
			}

			if len(first) != 1 || first[0].Node != "3" || first[0].Severity != c.now ||
				!strings.Contains(first[0].Message+first[0].Advice, c.text) {
				t.Fatalf("at first: got %+v, want one %s of node 3 with %q", first, c.now, c.text)
			}
			if later[0].Severity != c.minute || !later[0].Since.Equal(start) {
				t.Errorf("a minute later: got %+v, want a %s since the start", later, c.minute)
			}
		})
	}
}
