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
	boxes := slices.Collect(maps.Values(ib.boxes))
	ib.mu.RUnlock()

	for _, b := range boxes {
		b.mu.Lock()
		next := b.indexed
		b.mu.Unlock()

		if next >= 0 {
			_, end := b.partition.Bounds()
			list = append(list, LogPosition{Tenant: b.tenant, Next: next, Waiting: max(end-next, 0)})
		}
	}
	return list
}
