package policy

import (
	"cmp"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// Limits returns the limits of a declared queue under the policies; see queuesettings.Limits.
func (e Effective) Limits(q *kernel.Queue) kernel.Limits {
	author := kernel.Unrestricted
	if e.Policy != nil { // operator policies cannot set a dead letter's address
		author = e.Policy.Author
	}
	return queuesettings.Limits(q, e.Definition(), author)
}

// WithoutOperatorKeys returns e as if its operator policy lacked the keys.
func (e Effective) WithoutOperatorKeys(keys ...string) Effective {
	isRemoved := func(a kernel.Argument) bool { return slices.Contains(keys, a.Name) }
	if e.Operator != nil && slices.ContainsFunc(e.Operator.Definition, isRemoved) {
		e.Operator = new(*e.Operator)
		e.Operator.Definition = slices.DeleteFunc(slices.Clone(e.Operator.Definition), isRemoved)
	}
	return e
}

// value returns a setting of the policy, or else of the operator policy.
func (e Effective) value(key string) (any, bool) {
	if v, ok := Value(e.Policy, key); ok {
		return v, true
	}
	return Value(e.Operator, key)
}

// Retention merges the policies into own, the retention that the topic has without them. age and bytes report which
// values the declaration set explicitly. The smaller explicit value wins, also for the deduplication window. The caller
// removes the keys of the operator policy that must not apply.
func (e Effective) Retention(own kernel.Retention, age, bytes bool) kernel.Retention {
	if v, ok := Value(e.Policy, queuesettings.DedupWindow); ok {
		if ms, _ := v.(int64); own.Dedup == 0 || queuesettings.Milliseconds(ms) < own.Dedup {
			own.Dedup = Window(ms)
		}
	}

	before := own
	if v, ok := e.value(queuesettings.RetentionAge); ok {
		ms, _ := v.(int64)
		d := queuesettings.Milliseconds(ms)
		if isShorter := !own.Delete && (own.Age == 0 || d < own.Age); !age || isShorter {
			if own.Evictable {
				own.Bytes = 0 // the default size limit must not shorten the requested age
			}
			own.Delete = d == 0
			own.Age = d
			own.Evictable = false
		}
	}

	_, hasMaxAge := e.value(queuesettings.MaxAge) // StreamRetention then replaces an age of 0
	if v, ok := e.value(queuesettings.RetentionBytes); ok && (!own.Delete || hasMaxAge) {
		if n, _ := v.(int64); !bytes || own.Bytes == 0 || n < own.Bytes {
			own.Bytes, own.Evictable = n, false
		}
	}

	// An operator who raises neither limit wants to save space, so the result is still a default.
	_, ageByPolicy := Value(e.Policy, queuesettings.RetentionAge)
	_, bytesByPolicy := Value(e.Policy, queuesettings.RetentionBytes)
	isRaised := own.Age > before.Age || own.Bytes > before.Bytes
	if before.Evictable && !ageByPolicy && !bytesByPolicy && !isRaised && !own.Delete {
		own.Bytes, own.Evictable = cmp.Or(own.Bytes, before.Bytes), true
	}
	return own
}

// StreamRetention applies max-age and max-length-bytes to a stream's retention. As in
// RabbitMQ, they take precedence over the stream's arguments.
func (e Effective) StreamRetention(r kernel.Retention) kernel.Retention {
	for _, a := range e.Definition() {
		switch a.Name {
		case queuesettings.MaxAge:
			text, _ := a.Value.(string)
			r.Age, _ = kernel.ParseAge(text)
			r.Delete = false
		case queuesettings.MaxLengthBytes:
			n, _ := a.Value.(int64)
			r.Bytes = max(n, 1) // 0 would mean unlimited
		}
	}
	return r
}

// Setter returns the name of the policy, or else of the operator policy, that gives one of the keys the value limit.
// It returns "" if neither does. An age is in milliseconds.
func (e Effective) Setter(limit int64, keys ...string) string {
	for _, p := range []*kernel.Policy{e.Policy, e.Operator} {
		for _, key := range keys {
			v, _ := Value(p, key)
			if text, ok := v.(string); ok {
				age, _ := kernel.ParseAge(text)
				v = age.Milliseconds()
			}
			if v == limit {
				return p.Name
			}
		}
	}
	return ""
}

// Window converts a deduplication window in milliseconds to kernel.Retention.Dedup. A window of 0 turns deduplication
// off, which that field expresses as -1.
func Window(ms int64) time.Duration {
	if ms == 0 {
		return -1
	}
	return queuesettings.Milliseconds(ms)
}

// LongerRetention returns a retention that keeps every record that a or b keeps.
func LongerRetention(a, b kernel.Retention) kernel.Retention {
	if a.Delete {
		return b
	}
	if !b.Delete {
		a.Age, a.Bytes = widerLimit(a.Age, b.Age), widerLimit(a.Bytes, b.Bytes)
		a.Evictable = a.Evictable && b.Evictable
	}
	return a
}

// widerLimit returns the larger of two limits, where 0 is unlimited.
func widerLimit[T ~int64](a, b T) T {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}
