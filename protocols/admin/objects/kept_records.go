package objects

import (
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// findKept describes the settled records from s.end on, or returns nil if there are none.
func (s *settledRecords) findKept(bounds []*statuspb.Bounds, groups []status.ShareGroup) *api.KeptRecords {
	groups = slices.DeleteFunc(slices.Clone(groups), func(g status.ShareGroup) bool { return isStream(&g) })

	var most api.KeptRecords
	var total int64
	partitions := 0
	for i, kept := range s.keptByPartition(bounds, groups) {
		if kept.Offset < bounds[i].CompleteStart {
			kept.Records -= bounds[i].Removed
		}
		if kept.Records <= 0 || kept.Group == "" {
			continue
		}

		total += kept.Records
		partitions++
		if kept.Records > most.Records {
			most = kept
		}
	}
	if total == 0 {
		return nil
	}

	most.Records = total
	most.Explanation = explainKept(&most, len(groups), partitions)
	return &most
}

// keptByPartition counts in each partition the offsets from s.end on that are settled, in the share group with the fewest.
func (s *settledRecords) keptByPartition(bounds []*statuspb.Bounds, groups []status.ShareGroup) []api.KeptRecords {
	list := make([]api.KeptRecords, len(bounds))
	for i, b := range bounds {
		list[i] = api.KeptRecords{Records: b.End - s.end[i], Partition: int32(i), Offset: s.end[i]}
	}

	for i := range groups {
		for _, p := range groups[i].Stats.Progress {
			if int(p.Partition) >= len(list) { // it was added just now
				continue
			}

			kept := &list[p.Partition]
			kept.Records = min(kept.Records, p.End-min(kept.Offset, p.Floor)-p.Unsettled)
			if p.Floor <= kept.Offset {
				kept.Group = groups[i].Name
			}
		}
	}
	return list
}

// explainKept returns the explanation of kept, for a topic with so many share groups and affected partitions.
func explainKept(kept *api.KeptRecords, groups, partitions int) string {
	text := fmt.Sprintf("%d settled records stay", kept.Records)
	if kept.Records == 1 {
		text = "1 settled record stays"
	}
	if groups > 1 {
		text = "Up to " + text
	}

	text += fmt.Sprintf(" behind the unacknowledged message of '%s' at offset %d of partition %d",
		kept.Group, kept.Offset, kept.Partition)
	if partitions > 1 {
		text += fmt.Sprintf(", and behind such messages in other partitions (%d in all)", partitions)
	}
	return text + ". To remove what stays, acknowledge, reject or move that message, and delete the settled records again. " +
		"Otherwise it stays at least until its retention ends, which a policy with retention-age can shorten."
}
