package problem

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// criticalZones finds the zones whose loss would leave a Raft group without a quorum. It reports nothing
// for a cluster in one zone. A node without a zone counts as a zone of its own, as in placement.
func criticalZones(cluster *kernel.ClusterStatus) (list []Problem) {
	zoneOf := map[string]string{}
	zones := map[string]bool{}
	for _, n := range cluster.Nodes {
		zoneOf[n.Name] = n.Zone
		zones[n.Zone] = true
	}
	if len(zones) < 2 {
		return nil
	}
	delete(zones, "")

	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		var stopped []string
		for i := range cluster.Groups {
			if g := &cluster.Groups[i]; g.Serves() && needsZone(g, zone, zoneOf) {
				stopped = append(stopped, kernel.Location{Group: g.Group}.String())
			}
		}
		if len(stopped) == 0 {
			continue
		}

		list = append(list, Problem{
			Kind:     CriticalZone,
			Severity: Warning,
			Name:     zone,
			Title:    "The cluster would not survive the loss of a zone",
			Message:  fmt.Sprintf("The loss of zone %s would leave no quorum in %s.", zone, strings.Join(stopped, ", ")),
			Advice:   "Spread the nodes evenly over three or more zones. With only two sites, run a cluster in each and copy the data.",
		})
	}
	return list
}

// needsZone reports whether the voters of a group outside a zone are no quorum. For a data group it takes the
// assigned replicas, because a replica that is being moved is an additional voter for a while.
func needsZone(g *kernel.ClusterGroup, zone string, zoneOf map[string]string) bool {
	voters := g.Replicas
	if len(voters) == 0 {
		voters = g.Voters
	}

	inside := 0
	for _, node := range voters {
		if zoneOf[node] == zone {
			inside++
		}
	}
	return inside > 0 && 2*inside >= len(voters)
}
