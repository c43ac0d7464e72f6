package problem

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestZoneWhoseLossStopsGroupIsReported(t *testing.T) {
	for name, c := range map[string]struct {
		zones            string // a letter for each node; "-" is no zone
		catalog, replica string // a digit for each node
		want             []string
	}{
		"no zones":             {"---", "123", "123", nil},
		"one zone":             {"aaa", "123", "123", nil},
		"three zones":          {"abcab", "12345", "123", nil},
		"nodes without a zone": {"a--", "123", "123", nil},
		"two zones":            {"aaabbb", "12345", "345", []string{"a: the catalog", "b: data group 1"}},
		"half of the voters":   {"ab", "12", "12", []string{"a: the catalog, data group 1", "b: the catalog, data group 1"}},
		"one replica":          {"abc", "123", "2", []string{"b: data group 1"}},
	} {
		cluster := kernel.ClusterStatus{Groups: []kernel.ClusterGroup{
			{Group: 0, Voters: strings.Split(c.catalog, "")},
			{Group: 1, Ready: true, Replicas: strings.Split(c.replica, "")},
			{Group: 2, Replicas: []string{"1"}}, // it is being created
		}}
		for i, zone := range strings.Split(c.zones, "") {
			cluster.Nodes = append(cluster.Nodes, kernel.ClusterNode{Name: fmt.Sprint(i + 1), Zone: strings.Trim(zone, "-")})
		}

		var got []string
		for _, p := range criticalZones(&cluster) {
			_, groups, _ := strings.Cut(strings.TrimSuffix(p.Message, "."), "no quorum in ")
			got = append(got, p.Name+": "+groups)
		}

		if !slices.Equal(got, c.want) {
			t.Errorf("%s: critical zones = %q, want %q", name, got, c.want)
		}
	}
}
