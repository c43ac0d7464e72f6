package policy

import (
	"math"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// quorumDeliveryLimit is the default delivery limit of quorum queues.
const quorumDeliveryLimit = 20

// Declared returns the limits in a queue's validated arguments.
// Effective.Limits adds those of policies.
func Declared(kq *kernel.Queue) kernel.Limits {
	l := kernel.NoLimits()
	if kq.Type == kernel.Stream {
		l.Stream = true
		return l // its size limit is retention
	}
	if kq.Type == kernel.Quorum {
		l.DeliveryLimit = quorumDeliveryLimit
		l.CountReturns = true
		l.Quorum = true
	}
	for _, a := range kq.Arguments {
		name, ok := strings.CutPrefix(a.Name, "x-")
		if !ok {
			continue
		}
		switch v := a.Value.(type) {
		case int64:
			limitNumber(&l, name, v)
		case string:
			limitText(&l, name, v)
		case bool:
			l.SingleActive = l.SingleActive || v && name == "single-active-consumer"
		}
	}
	return l
}

func limitNumber(l *kernel.Limits, name string, v int64) {
	switch name {
	case MessageTTL:
		l.MessageTTL = Milliseconds(v)
	case Expires:
		l.Expires = Milliseconds(v)
	case ConsumerTimeout:
		l.ConsumerTimeout = Milliseconds(v)
	case RetryMin:
		l.Retry.Min = Milliseconds(v)
	case RetryMax:
		l.Retry.Max = Milliseconds(v)
	case RetryMultiplier:
		l.Retry.Multiplier = v
	case "max-priority":
		l.MaxPriority = uint8(min(max(v, 0), math.MaxUint8))
	case MaxLength:
		l.MaxLength = v
	case MaxLengthBytes:
		l.MaxBytes = v
	case DeliveryLimit:
		l.DeliveryLimit = int(max(kernel.Unlimited, min(v, math.MaxInt32)))
	}
}

func limitText(l *kernel.Limits, name, v string) {
	switch name {
	case Overflow:
		l.Overflow, _ = OverflowOf(v)
	case DeadLetterExchange:
		l.DeadLetter, l.DeadLetterExchange = true, v
	case DeadLetterKey:
		l.DeadLetterKey = &v
	case RetryType, OrderBy:
		deliveryText(l, name, v)
	case DeadLetterStrategy:
		l.AtLeastOnce = v == "at-least-once"
	}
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

// Argument returns the argument with the given name, or nil.
func Argument(args []kernel.Argument, name string) *kernel.Argument {
	for i := range args {
		if args[i].Name == name {
			return &args[i]
		}
	}
	return nil
}
