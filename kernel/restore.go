package kernel

import "slices"

// Restore records that the cluster was restored from a backup. Times are Unix milliseconds.
type Restore struct {
	Taken    int64  `json:"taken"`
	Restored int64  `json:"restored"`
	Revision uint64 `json:"revision"` // of the catalog in the backup
}

// Restores lists the restores of a cluster, oldest first. What a backup holds does not age between
// the backup and its restore. Otherwise a restored cluster would begin by deleting it.
type Restores []Restore

func (r Restore) gap() int64 { return max(r.Restored-r.Taken, 0) }

// Since returns the time from which the age of something counts that was stored at ms.
func (list Restores) Since(ms int64) int64 {
	for _, r := range list {
		if ms < r.Restored {
			ms = min(ms+r.gap(), r.Restored)
		}
	}
	return ms
}

// Cutoff is the inverse of Since: it returns the latest time for which Since is at most ms.
func (list Restores) Cutoff(ms int64) int64 {
	for _, r := range slices.Backward(list) {
		if ms < r.Restored {
			ms -= r.gap()
		}
	}
	return ms
}
