package policy

import (
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Limits merges policies into own, the limits of declaration kq. The smaller number
// wins; otherwise the declaration takes precedence. Settings that the queue type lacks
// are ignored.
func (e Effective) Limits(own kernel.Limits, kq *kernel.Queue) kernel.Limits {
	for _, a := range e.Definition() {
		if !has(kq.Type, a) {
			continue
		}
		declared := slices.ContainsFunc(kq.Arguments, func(b kernel.Argument) bool { return b.Name == "x-"+a.Name })
		switch v := a.Value.(type) {
		case int64:
			number(&own, a.Name, v, declared)
		case string:
			if !declared {
				e.choice(&own, a.Name, v)
			}
		}
	}
	own.Retry = withDefaults(own.Retry)
	return own
}

// has reports whether queues of a type have a setting.
func has(t kernel.QueueType, a kernel.Argument) bool {
	switch a.Name {
	case DeliveryLimit, DeadLetterStrategy:
		return t == kernel.Quorum
	case Overflow:
		return t == kernel.Classic || t == kernel.Quorum && a.Value != "reject-publish-dlx"
	}
	return t != kernel.Stream
}

// number applies a numeric setting; the smaller value wins.
func number(l *kernel.Limits, name string, v int64, declared bool) {
	switch name {
	case MessageTTL:
		if ttl := Milliseconds(v); l.MessageTTL < 0 || ttl < l.MessageTTL {
			l.MessageTTL = ttl
		}
	case Expires:
		if expires := Milliseconds(v); l.Expires <= 0 || expires < l.Expires {
			l.Expires = expires
		}
	case ConsumerTimeout:
		if timeout := Milliseconds(v); l.ConsumerTimeout <= 0 || timeout < l.ConsumerTimeout {
			l.ConsumerTimeout = timeout
		}
	case RetryMin:
		if delay := Milliseconds(v); !declared || delay < l.Retry.Min {
			l.Retry.Min = delay
		}
	case RetryMax:
		if delay := Milliseconds(v); !declared || delay < l.Retry.Max {
			l.Retry.Max = delay
		}
	case RetryMultiplier:
		if !declared || v < l.Retry.Multiplier {
			l.Retry.Multiplier = v
		}
	case MaxLength:
		l.MaxLength = smaller(l.MaxLength, v)
	case MaxLengthBytes:
		l.MaxBytes = smaller(l.MaxBytes, v)
	case DeliveryLimit:
		limit := int(max(kernel.Unlimited, min(v, math.MaxInt32)))
		if !declared || limit >= 0 && (l.DeliveryLimit < 0 || limit < l.DeliveryLimit) {
			l.DeliveryLimit = limit // it may raise the default of the queue's type
		}
	}
}

// smaller returns the smaller of two limits, of which negative ones are none.
func smaller(a, b int64) int64 {
	if a < 0 || b >= 0 && b < a {
		return b
	}
	return a
}

// Milliseconds makes a duration, cut at the longest there is.
func Milliseconds(ms int64) time.Duration {
	return time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond))) * time.Millisecond
}

// choice applies a text setting. Operator policies cannot set a dead letter's address.
func (e Effective) choice(l *kernel.Limits, name, v string) {
	switch name {
	case Overflow:
		l.Overflow, _ = OverflowOf(v)
	case DeadLetterExchange:
		l.DeadLetter, l.DeadLetterExchange = true, v
		l.DeadLetterAuthor = e.Policy.Author
	case DeadLetterKey:
		l.DeadLetterKey = &v
		l.DeadLetterAuthor = e.Policy.Author
	case RetryType, OrderBy:
		deliveryText(l, name, v)
	case DeadLetterStrategy:
		l.AtLeastOnce = v == "at-least-once"
	}
}

// Retention merges policies into own. age and bytes report which values the declaration
// set explicitly. The smaller explicit value wins, also for the deduplication window.
func (e Effective) Retention(own kernel.Retention, age, bytes bool) kernel.Retention {
	if v, ok := Value(e.Policy, DedupWindow); ok {
		if ms, _ := v.(int64); own.Dedup == 0 || Milliseconds(ms) < own.Dedup {
			own.Dedup = Window(ms)
		}
	}
	if v, ok := Value(e.Policy, RetentionAge); ok {
		if ms, _ := v.(int64); ms == 0 {
			return kernel.Retention{Delete: true, Dedup: own.Dedup}
		} else if d := Milliseconds(ms); !age || !own.Delete && (own.Age == 0 || d < own.Age) {
			if own.Evictable {
				own.Bytes = 0 // the default size limit must not shorten the requested age
			}
			own.Delete = false
			own.Age = d
			own.Evictable = false
		}
	}
	if v, ok := Value(e.Policy, RetentionBytes); ok && !own.Delete {
		if n, _ := v.(int64); !bytes || own.Bytes == 0 || n < own.Bytes {
			own.Bytes, own.Evictable = n, false
		}
	}
	return own
}

// StreamRetention applies max-age and max-length-bytes to a stream's retention. As in
// RabbitMQ, they take precedence over the stream's arguments.
func (e Effective) StreamRetention(r kernel.Retention) kernel.Retention {
	for _, a := range e.Definition() {
		switch a.Name {
		case MaxAge:
			text, _ := a.Value.(string)
			r.Age, _ = kernel.ParseAge(text)
		case MaxLengthBytes:
			n, _ := a.Value.(int64)
			r.Bytes = max(n, 1) // 0 would mean unlimited
		}
	}
	return r
}

// Window makes Retention.Dedup of milliseconds, of which 0 is off.
func Window(ms int64) time.Duration {
	if ms == 0 {
		return -1
	}
	return Milliseconds(ms)
}
