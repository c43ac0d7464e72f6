package kernel

import "time"

// BackupRequest holds the parameters of an online backup.
type BackupRequest struct {
	Dir  string // on the node's own file system, absolute, new or empty
	Rate int64  // read limit in bytes per second; 0 means unlimited
	// Progress, if not nil, is called on the backup's goroutine with the bytes of the message
	// files that are done, and their total.
	Progress func(done, total int64)
}

// BackupReport describes a completed backup.
type BackupReport struct {
	Dir     string
	Node    string // source node
	Begun   time.Time
	Took    time.Duration
	Files   int
	Bytes   int64    // total size
	Linked  int64    // bytes hard-linked to the data directory
	Corrupt []string // segments that were already corrupt or missing at the source
}
