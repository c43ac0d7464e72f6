package kernel

import "slices"

// Restore records that the cluster was restored from a backup. Times are Unix milliseconds.
type Restore struct {
	Taken    int64  `json:"taken"`
	Restored int64  `json:"restored"`
	Revision uint64 `json:"revision"` // of the catalog in the backup
}

// Restores lists the restores of a cluster, oldest first. Data does not age between a backup and its restore. Otherwise
// a restored cluster would begin by deleting the restored data as expired.
type Restores []Restore

func (r Restore) gap() int64 { return max(r.Restored-r.Taken, 0) }

// Since returns the time from which to count the age of data that was stored at ms. It moves ms forward by the time
// between each later restore and its backup.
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
