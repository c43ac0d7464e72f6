package snapshot

import (
	"time"

	"github.com/trivium-mq/trivium/storage/background"
)

// The background tasks of a Writer.
var (
	flushTask = background.Task{
		Name:     "flush",
		Title:    "Checkpoints fail",
		Patience: background.Retried,
		Advice:   "Free disk space, or check the disk. Publishes are refused if this goes on.",
	}
	// The input of a failed merge is not chosen again, so no success may follow.
	mergeTask = background.Task{
		Name:     "merge",
		Title:    "Merges of segment files fail",
		Patience: background.Retried,
		Expiry:   CompactRetry + time.Minute,
		Advice:   "Free disk space, or check the disk.",
	}
	cleanTask = background.Task{
		Name:     "cleanup",
		Title:    "Old files cannot be deleted",
		Patience: background.Retried,
		Advice:   "Check the disk and the permissions of the data directory.",
	}
)
