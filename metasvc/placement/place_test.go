package placement

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// groupsLedBy returns a group for each letter, which names its leader.
func groupsLedBy(leaders string) (groups []*Group) {
	for i, leader := range leaders {
		groups = append(groups, &Group{DataGroup: catalog.DataGroup{ID: uint32(i + 1), Replicas: []string{string(leader)}}})
	}
	return groups
}

func TestNewQueuesArePlacedByLoad(t *testing.T) {
	for name, c := range map[string]struct {
		leaders string
		first   kernel.Load
		want    []float64
	}{
		"idle":                      {"abc", kernel.Load{}, []float64{20, 20, 20}},
		"one leader has two groups": {"aab", kernel.Load{}, []float64{15, 15, 30}},
		"beside many partitions":    {"abc", kernel.Load{kernel.LoadPartitions: 500}, []float64{20, 20, 20}},
		"beside a high rate":        {"abc", kernel.Load{kernel.LoadMessageRate: 1e5}, []float64{19, 21, 20}},
	} {
		groups := groupsLedBy(c.leaders)
		groups[0].Load = c.first
		got := make([]float64, len(groups))
		for range 60 {
			i := Place(groups, kernel.LoadQueues, nil, 1)[0] - 1
			groups[i].Load[kernel.LoadQueues]++
			got[i]++
		}

		if !slices.Equal(got, c.want) {
			t.Errorf("%s: queues per group = %v, want %v", name, got, c.want)
		}
	}
}

func TestPartitionsOfASpreadTopicGetDifferentLeaders(t *testing.T) {
	groups := groupsLedBy("aaabc")
	groups[4].Load[kernel.LoadPartitions] = 100
	if got, want := Place(groups, kernel.LoadPartitions, []uint32{1}, 4), []uint32{1, 4, 5, 2}; !slices.Equal(got, want) {
		t.Errorf("Place() = %v, want %v", got, want)
	}
}
