package policy

import (
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

const (
	defaultRetryMin = time.Second
	defaultRetryMax = time.Hour // with a multiplier
)

func retryType(v any) string {
	if s, _ := v.(string); slices.Contains(kernel.RetryTypes, s) {
		return ""
	}
	return "must be disabled, all, failed or returned"
}

func orderBy(v any) string {
	if s, _ := v.(string); kernel.ValidOrderBy(s) {
		return ""
	}
	return "must be key, header:NAME or none"
}

// deliveryText applies RetryType or OrderBy.
func deliveryText(l *kernel.Limits, name, v string) {
	switch {
	case name == RetryType:
		l.Retry.Returned = v == "all" || v == "returned"
		l.Retry.Failed = v == "all" || v == "failed"
	case v != kernel.OrderByNone:
		l.OrderBy = v
	}
}

// withDefaults completes the merged settings of delayed retry. Without a maximum or a multiplier,
// the delay is fixed.
func withDefaults(r kernel.DelayedRetry) kernel.DelayedRetry {
	if !r.Returned && !r.Failed {
		return kernel.DelayedRetry{}
	}
	if r.Min == 0 {
		r.Min = defaultRetryMin
	}
	if r.Max == 0 {
		r.Max = r.Min
		if r.Multiplier > 1 {
			r.Max = max(r.Min, defaultRetryMax)
		}
	}
	r.Min = min(r.Min, r.Max)
	return r
}
