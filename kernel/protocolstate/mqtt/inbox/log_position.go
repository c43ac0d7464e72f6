package inbox

import (
	"maps"
	"slices"
)

// LogPosition says how far the log of a tenant's sessions has been handed to those sessions.
type LogPosition struct {
	Tenant  string
	Next    int64 // the first offset that has not been indexed
	Waiting int64 // the number of offsets from Next to the end of the log
}

// LogPositions returns the positions of the logs that are loaded, in no order.
func (ib *Inboxes) LogPositions() (list []LogPosition) {
	ib.mu.RLock()
	sets := slices.Collect(maps.Values(ib.sets))
	ib.mu.RUnlock()

	for _, set := range sets {
		set.mu.Lock()
		next := set.indexed
		set.mu.Unlock()

		if next >= 0 {
			_, end := set.partition.Bounds()
			list = append(list, LogPosition{Tenant: set.tenant, Next: next, Waiting: max(end-next, 0)})
		}
	}
	return list
}
