package backup

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/cluster"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// leaderWait is how long a backup retries a request to a group's leader. It covers several
	// elections, and still lets a backup report a lost quorum well before backupBarrier.
	leaderWait = 30 * time.Second

	retryMin = 50 * time.Millisecond
	retryMax = 2 * time.Second
)

// barrier calls Source.Barrier, and retries across leader changes.
func (j *job) barrier(ctx context.Context, group uint32) (index uint64, err error) {
	retry(ctx, func() bool {
		index, err = j.node.Barrier(ctx, group)
		return kernel.UnavailableOrUnknown(err)
	})
	return index, err
}

// fetch calls Source.Fetch, and retries across leader changes. It retries every error, because the errors of a stream
// have no kernel code. ctx ends only the retries; the stream lasts as long as the job.
func (j *job) fetch(ctx context.Context, group uint32) (stream *cluster.BackupStream, err error) {
	retry(ctx, func() bool {
		stream, err = j.node.Fetch(j.ctx, group, j.toCut)
		return err != nil
	})
	return stream, err
}

// retry calls attempt until it returns false, ctx ends or leaderWait has passed.
func retry(ctx context.Context, attempt func() (again bool)) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	backoff := wakeup.Backoff{Min: retryMin, Max: retryMax}
	for attempt() {
		if !backoff.Wait(ctx) {
			return
		}
	}
}
