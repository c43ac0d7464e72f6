package store

import (
	"strconv"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/repair"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/snapshot"
)

// Metrics holds a replica's counters since it was opened. They are safe for concurrent
// use.
type Metrics struct {
	machineMetrics
	snapshotMetrics
	Repair repair.Metrics

	Delivered    atomic.Uint64        // records handed to consumers
	Redelivered  atomic.Uint64        // those of Delivered that were marked redelivered
	Settled      atomic.Uint64        // records accepted or refused by consumers
	CommitTime   prometheus.Histogram // from propose to applied
	Lapses       atomic.Uint64        // how often deliveries have waited for the lease
	ScrubPasses  atomic.Uint64        // completed scrub passes
	ScrubBytes   atomic.Uint64        // read by the scrub
	ScrubCorrupt atomic.Int64         // segments that the last pass, or the one in progress, has found corrupt
	Refused      atomic.Uint64        // publishes refused by a resource alarm
}

// These aliases give the embedded fields distinct names.
type (
	machineMetrics  = fsm.Metrics
	snapshotMetrics = snapshot.Metrics
)

func newCommitHistogram(group uint32) prometheus.Histogram {
	label := "memory"
	if group != 0 {
		label = strconv.Itoa(int(group))
	}
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:        "trivium_commit_seconds",
		Help:        "Time from proposing a log entry to applying it.",
		ConstLabels: prometheus.Labels{"data_group": label},
		Buckets:     prometheus.ExponentialBuckets(62.5e-6, 2, 17),
	})
}
