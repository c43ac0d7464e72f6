package server

import (
	"context"
	"fmt"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// indexFilesInterval is the time between two counts of the KV index's files.
	indexFilesInterval = 500 * time.Millisecond
	// indexShare is the part of the reserve that the index may use, as a divisor.
	indexShare = 8
	// leastConnections remain however large the index is, so that an operator can still delete from it.
	leastConnections = 16
)

// followIndexFiles lowers the connection limits by the files of the KV index until ctx ends. The index grows with the
// sessions and retained messages, so no fixed reserve covers it, and it stops the node if it cannot create a file.
func (b *binder) followIndexFiles(ctx context.Context, indexFiles func() int) {
	processLimit := vfs.OpenFileLimit()
	if connectionBudget(processLimit) == 0 {
		return
	}

	tick := beat.NewTicker(indexFilesInterval)
	defer tick.Stop()

	for {
		files := indexFiles()
		admitted, kept := limitsBesideIndex(b.config.Connections.Max, processLimit, files)
		b.node.SetLimit(kept)
		b.clients.SetLimit(clientBudget(admitted))
		b.roster.Trim(clientBudget(kept), fmt.Sprintf("the index of sessions and retained messages needs %d open files", files))

		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// limitsBesideIndex returns up to how many connections a node admits new ones, and how many it keeps open. The second
// number is higher, because the files of the index come and go with each compaction, which must not disconnect anybody.
// configured is connections.max.
func limitsBesideIndex(configured int, processLimit uint64, indexFiles int) (admitted, kept int) {
	possible := connectionBudget(processLimit)
	limit := connectionLimit(configured, processLimit)
	allowance := (int(processLimit) - possible) / indexShare

	admitted = min(limit, max(possible-indexFiles, leastConnections))
	kept = min(limit, max(possible-indexFiles+allowance, leastConnections))
	return admitted, kept
}
