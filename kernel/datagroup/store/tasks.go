package store

import (
	"time"

	"github.com/trivium-mq/trivium/storage/background"
)

// The background tasks of a replica. Those of checkpoints and merges are in package snapshot.
var (
	repairTask = background.Task{
		Name:     "repair",
		Title:    "Segment files cannot be fetched from other replicas",
		Patience: background.Retried,
		Advice:   "Start the nodes that are down, and check the network and this node's disk.",
	}
	stateWriteTask = background.Task{
		Name:     "flush",
		Title:    "Sessions, retained messages and offsets cannot be written",
		Patience: background.Retried,
		Expiry:   5 * time.Second,
		Advice:   "Free disk space, or check the disk.",
	}
	spillTask = background.Task{
		Name:     "flush",
		Title:    "Messages of non-durable queues cannot be moved to disk",
		Patience: background.Retried,
		Expiry:   30 * time.Second,
		Advice:   "Free disk space or check the disk, or let consumers catch up.",
	}
)
