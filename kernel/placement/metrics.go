package placement

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel/placement/internal/repair"
)

// Metrics counts what a group did since it was opened. All fields are read
// with Load at any time.
type Metrics struct {
	Repair repair.Metrics

	Records      atomic.Uint64 // appended, counted once per target
	Bytes        atomic.Uint64 // of entries applied
	Entries      atomic.Uint64 // applied
	Delivered    atomic.Uint64 // records handed to members
	Settled      atomic.Uint64 // records accepted or refused by members
	Checkpoints  atomic.Uint64
	CommitTime   prometheus.Histogram // from propose to applied
	SealFailures atomic.Uint64
	Merges       atomic.Uint64
	MergedBytes  atomic.Uint64 // written by merges
	Lapses       atomic.Uint64 // how often hand-outs have waited for the lease
	ScrubPasses  atomic.Uint64 // of all segments
	ScrubBytes   atomic.Uint64 // read by the scrub
	ScrubDamaged atomic.Int64  // segments that the last pass, or the one under way, has found damaged
	Repeats      atomic.Uint64 // records that a target had already, by their deduplication id
	Refused      atomic.Uint64 // publishes refused because the node was short of something
}

func newCommitHistogram(group uint32) prometheus.Histogram {
	label := "volatile"
	if group != 0 {
		label = "durable"
	}
	return prometheus.NewHistogram(prometheus.HistogramOpts{
		Name:        "trivium_commit_seconds",
		Help:        "Time from proposing a log entry to applying it.",
		ConstLabels: prometheus.Labels{"placement": label},
		Buckets:     prometheus.ExponentialBuckets(62.5e-6, 2, 17),
	})
}
