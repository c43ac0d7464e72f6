package kafka

import (
	"errors"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
)

// recordRules holds what a topic requires of each produced record.
type recordRules struct {
	needsKey         bool
	earliest, latest int64 // allowed timestamps in ms (KIP-937)
}

// Reasons for refusing a record. They are variables only because responses hold pointers to them, and must not be
// modified.
var (
	reasonNoKey    = "a compacted topic cannot accept a record without a key"
	reasonTooEarly = "the timestamp is too far in the past (" + kernel.TimestampBeforeMs + ")"
	reasonTooLate  = "the timestamp is too far in the future (" + kernel.TimestampAfterMs + ")"
)

// newRecordRules returns the rules of a topic at the time now, in ms.
func newRecordRules(config kernel.TopicConfig, now int64) recordRules {
	r := recordRules{needsKey: config.Compacts(), earliest: math.MinInt64, latest: math.MaxInt64}
	if config.UsesLogAppendTime() {
		return r
	}

	limit := func(name string) int64 {
		if !config.Has(name) && config.Has(kernel.TimestampDiffMs) {
			name = kernel.TimestampDiffMs
		}
		return config.Int(name)
	}

	if before := limit(kernel.TimestampBeforeMs); before < math.MaxInt64 {
		r.earliest = now - before
	}
	r.latest = now + min(limit(kernel.TimestampAfterMs), math.MaxInt64-now)
	return r
}

// allow reports whether all records of a batch follow the rules.
func (r *recordRules) allow(sum kernel.BatchSummary) bool {
	return !(r.needsKey && sum.NullKey) && r.allowTimestamps(sum)
}

func (r *recordRules) allowTimestamps(sum kernel.BatchSummary) bool {
	return sum.MinTimestamp == kernel.NoTimestamp || (r.earliest <= sum.MinTimestamp && sum.MaxTimestamp <= r.latest)
}

// violation returns the reason for refusing a record, or nil.
func (r *recordRules) violation(v *kernel.View) *string {
	switch {
	case r.needsKey && v.Key == nil:
		return &reasonNoKey
	case v.Timestamp == kernel.NoTimestamp:
		return nil
	case v.Timestamp < r.earliest:
		return &reasonTooEarly
	case v.Timestamp > r.latest:
		return &reasonTooLate
	}
	return nil
}

// batchError returns the error of a batch that the rules do not allow. As in Kafka, an invalid
// timestamp takes precedence.
func (r *recordRules) batchError(sum kernel.BatchSummary) (int16, error) {
	switch {
	case r.allowTimestamps(sum):
		return kerr.InvalidRecord.Code, errors.New(reasonNoKey)
	case sum.MinTimestamp < r.earliest:
		return kerr.InvalidTimestamp.Code, fmt.Errorf("%s: %d is before %d", reasonTooEarly, sum.MinTimestamp, r.earliest)
	}
	return kerr.InvalidTimestamp.Code, fmt.Errorf("%s: %d is after %d", reasonTooLate, sum.MaxTimestamp, r.latest)
}
