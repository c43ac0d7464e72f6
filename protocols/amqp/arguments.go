package amqp

import (
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

var queueTypes = map[string]kernel.QueueType{
	"classic": kernel.Classic, "quorum": kernel.Quorum, "stream": kernel.Stream,
}

// queueArguments validates the arguments of queue.declare and stores them in spec.
// Unsupported arguments are rejected, so that a client never relies on a limit that is
// not enforced.
func queueArguments(args wire.Table, spec *broker.QueueSpec, vhost string) error {
	invalid := func(name, format string, a ...any) error {
		return exceptionf(wire.PreconditionFailed, "invalid arg '%s' for queue '%s' in vhost '%s': %s", name, spec.Name, vhost, fmt.Sprintf(format, a...))
	}
	for _, a := range args { // first: it says which others may be there
		if a.Name == "x-queue-type" {
			name, ok := a.Value.(string)
			kind, known := queueTypes[name]
			if !ok {
				name = typeOf(a.Value)
			}
			if !known {
				return invalid(a.Name, "\"unsupported queue type '%s'\"", name)
			}
			spec.Type = kind
		}
	}
	if err := limitArguments(args, spec, vhost); err != nil {
		return err
	}
	for _, a := range args {
		switch a.Name {
		case "x-queue-type":
		case argRetention, argRetentionBytes, argStartOffset, argDedupWindow:
			if problem := logArgument(a, spec, args); problem != "" {
				return invalid(a.Name, "%s", problem)
			}
			spec.Arguments = append(spec.Arguments, kernel.Argument{Name: a.Name, Value: argument(a.Value)})
		default:
			if !isLimit(a.Name) {
				return invalid(a.Name, "the argument is not supported yet")
			}
		}
	}
	return nil
}

// checkType rejects the queue flags that RabbitMQ does not allow on quorum queues and
// streams.
func checkType(spec *broker.QueueSpec, vhost string) error {
	if spec.Type == kernel.Classic {
		return nil
	}
	name := "rabbit_quorum_queue"
	if spec.Type == kernel.Stream {
		name = "rabbit_stream_queue"
	}
	property := ""
	switch {
	case spec.Name == "":
		return exceptionf(wire.PreconditionFailed, "Cannot declare a server-named queue for type %s", name)
	case !spec.Durable:
		property = "non-durable"
	case spec.Exclusive:
		property = "exclusive-owner"
	case spec.AutoDelete:
		property = "auto-delete"
	default:
		return nil
	}
	return exceptionf(wire.PreconditionFailed, "invalid property '%s' for queue '%s' in vhost '%s'", property, spec.Name, vhost)
}

// arguments converts a field table to kernel arguments.
func arguments(t wire.Table) []kernel.Argument {
	if len(t) == 0 {
		return nil
	}
	out := make([]kernel.Argument, len(t))
	for i := range t {
		out[i] = kernel.Argument{Name: t[i].Name, Value: argument(t[i].Value)}
	}
	return out
}

// argument converts a field value to a kernel value. All integer widths become int64,
// so that equal numbers compare equal.
func argument(v any) any {
	switch v := v.(type) {
	case nil, bool, int64, float64, string, []byte:
		return v
	case int8:
		return int64(v)
	case uint8:
		return int64(v)
	case int16:
		return int64(v)
	case uint16:
		return int64(v)
	case int32:
		return int64(v)
	case uint32:
		return int64(v)
	case float32:
		return float64(v)
	}
	return kernel.Raw(wire.AppendTable(nil, wire.Table{{Value: v}}))
}

// maxTTL is RabbitMQ's maximum time to live, ten years in milliseconds.
const maxTTL = 315_360_000_000

// Queue limit arguments, in the order in which RabbitMQ validates them.
const (
	argExpires      = "x-expires"
	argMessageTTL   = "x-message-ttl"
	argDeadExchange = "x-dead-letter-exchange"
	argDeadKey      = "x-dead-letter-routing-key"
	argDeadStrategy = "x-dead-letter-strategy"
	argMaxLength    = "x-max-length"
	argMaxBytes     = "x-max-length-bytes"
	argOverflow     = "x-overflow"
	argDeliveries   = "x-delivery-limit"
)

var limitArgs = []struct {
	name  string
	check func(v any, spec *broker.QueueSpec, args wire.Table) string // returns the reason if invalid
	types []kernel.QueueType                                          // queue types that accept it
}{
	{argExpires, checkExpires, classicAndQuorum},
	{argMessageTTL, checkTTL, classicAndQuorum},
	{argDeadExchange, nil, classicAndQuorum},
	{argDeadKey, checkDeadKey, classicAndQuorum},
	{argDeadStrategy, checkStrategy, onlyQuorum},
	{argMaxLength, checkLength, classicAndQuorum},
	{argMaxBytes, checkLength, classicAndQuorum},
	{argOverflow, checkOverflow, classicAndQuorum},
	{argDeliveries, checkDeliveries, onlyQuorum},
}

var (
	classicAndQuorum = []kernel.QueueType{kernel.Classic, kernel.Quorum}
	onlyQuorum       = []kernel.QueueType{kernel.Quorum}
)

func isLimit(name string) bool {
	for i := range limitArgs {
		if limitArgs[i].name == name {
			return true
		}
	}
	return false
}

// limitArguments validates the limit arguments, with RabbitMQ's error texts, and
// stores them in spec.
func limitArguments(args wire.Table, spec *broker.QueueSpec, vhost string) error {
	for i := range limitArgs {
		l := &limitArgs[i]
		v, ok := lookup(args, l.name)
		if !ok {
			continue
		}
		if !hasType(l.types, spec.Type) {
			return exceptionf(wire.PreconditionFailed, "invalid arg '%s' for queue '%s' in vhost '%s' of queue type %s",
				l.name, spec.Name, vhost, moduleOf(spec.Type))
		}
		if l.check == nil {
			if _, text := v.(string); !text {
				return exceptionf(wire.PreconditionFailed, "invalid type '%s' for arg '%s' in queue '%s' in vhost '%s'",
					typeOf(v), l.name, spec.Name, vhost)
			}
		} else if problem := l.check(v, spec, args); problem != "" {
			return exceptionf(wire.PreconditionFailed, "invalid arg '%s' for queue '%s' in vhost '%s': %s", l.name, spec.Name, vhost, problem)
		}
		spec.Arguments = append(spec.Arguments, kernel.Argument{Name: l.name, Value: argument(v)})
	}
	return nil
}

func lookup(args wire.Table, name string) (any, bool) {
	for i := range args {
		if args[i].Name == name {
			return args[i].Value, true
		}
	}
	return nil, false
}

func hasType(list []kernel.QueueType, t kernel.QueueType) bool {
	for _, x := range list {
		if x == t {
			return true
		}
	}
	return false
}

// moduleOf returns the name that RabbitMQ uses for a queue type in errors.
func moduleOf(t kernel.QueueType) string {
	switch t {
	case kernel.Quorum:
		return "rabbit_quorum_queue"
	case kernel.Stream:
		return "rabbit_stream_queue"
	}
	return "rabbit_classic_queue"
}

// typeOf returns the name that RabbitMQ uses for the type of a field value.
func typeOf(v any) string {
	switch v.(type) {
	case nil:
		return "void"
	case bool:
		return "bool"
	case string:
		return "longstr"
	case []byte:
		return "binary"
	case int8:
		return "byte"
	case uint8:
		return "unsignedbyte"
	case int16:
		return "short"
	case uint16:
		return "unsignedshort"
	case int32:
		return "signedint"
	case uint32:
		return "unsignedint"
	case int64:
		return "long"
	case float32:
		return "float"
	case float64:
		return "double"
	case wire.Table:
		return "table"
	case wire.Timestamp:
		return "timestamp"
	}
	return "array"
}

func integerArgument(v any) (n int64, problem string) {
	n, ok := argument(v).(int64)
	if !ok {
		return 0, fmt.Sprintf("\"expected integer, got %s\"", typeOf(v))
	}
	return n, ""
}

func checkLength(v any, _ *broker.QueueSpec, _ wire.Table) string {
	n, problem := integerArgument(v)
	if problem == "" && n < 0 {
		return fmt.Sprintf("{value_negative,%d}", n)
	}
	return problem
}

func checkTTL(v any, spec *broker.QueueSpec, args wire.Table) string {
	problem := checkLength(v, spec, args)
	if n, _ := integerArgument(v); problem == "" && n > maxTTL {
		return fmt.Sprintf("{value_too_large,%d}", n)
	}
	return problem
}

// checkExpires is checkTTL, but also rejects 0.
func checkExpires(v any, spec *broker.QueueSpec, args wire.Table) string {
	if n, problem := integerArgument(v); problem == "" && n == 0 {
		return "{value_zero,0}"
	}
	return checkTTL(v, spec, args)
}

// checkDeliveries accepts negative numbers, which mean unlimited.
func checkDeliveries(v any, _ *broker.QueueSpec, _ wire.Table) string {
	_, problem := integerArgument(v)
	return problem
}

func checkText(v any) string {
	if _, ok := v.(string); !ok {
		return fmt.Sprintf("{unacceptable_type,%s}", typeOf(v))
	}
	return ""
}

func checkDeadKey(v any, _ *broker.QueueSpec, args wire.Table) string {
	if problem := checkText(v); problem != "" {
		return problem
	}
	if _, ok := lookup(args, argDeadExchange); !ok {
		return "routing_key_but_no_dlx_defined"
	}
	return ""
}

func checkStrategy(v any, _ *broker.QueueSpec, _ wire.Table) string {
	problem := checkText(v)
	if problem == "" && v != "at-most-once" && v != "at-least-once" {
		return "invalid_dlx_strategy"
	}
	return problem
}

func checkOverflow(v any, spec *broker.QueueSpec, _ wire.Table) string {
	problem := checkText(v)
	switch {
	case problem != "" || v == "drop-head" || v == "reject-publish":
		return problem
	case v == "reject-publish-dlx" && spec.Type == kernel.Classic:
		return ""
	}
	return "invalid_overflow"
}

// Arguments that configure the log behind a queue.
const (
	argRetention      = "x-retention"
	argRetentionBytes = "x-retention-bytes"
	argStartOffset    = "x-start-offset"
	argDedupWindow    = "x-deduplication-window"
)

// logArgument stores a log argument in spec and returns the reason if it is invalid.
// Retention applies only to a queue, which owns its log. A start offset applies only
// to an additional share group on that log.
func logArgument(a wire.Field, spec *broker.QueueSpec, args wire.Table) (problem string) {
	if additional := isAdditionalGroup(spec.Name); additional != (a.Name == argStartOffset) {
		if additional {
			return "not valid for a share address; set it on the queue that owns the topic"
		}
		return "valid only for an additional share group ($share/<group>/<queue>)"
	}
	if a.Name == argStartOffset {
		spec.Start, problem = startOffset(a.Value)
		return problem
	}
	if a.Name == argDedupWindow {
		return checkTTL(a.Value, spec, args)
	}
	if spec.Retention == nil {
		r := kernel.Retention{Age: kernel.RetainDay.Age} // x-retention-bytes alone keeps the default age
		if _, ok := lookup(args, argRetention); ok || !spec.Durable || spec.Exclusive || spec.Type == kernel.Stream {
			r = kernel.Retention{}
		}
		spec.Retention = &r
	}
	if a.Name == argRetentionBytes {
		spec.Retention.Bytes, problem = integerArgument(a.Value)
		switch n := spec.Retention.Bytes; {
		case n < 0:
			return fmt.Sprintf("{value_negative,%d}", n)
		case n == 0 && problem == "":
			return "{value_zero,0}"
		}
		return problem
	}
	age, ok := retention(a.Value)
	if !ok {
		return "expected milliseconds, 0 (delete when settled) or a duration such as '36h' or '7D'"
	}
	spec.Retention.Age, spec.Retention.Delete = age, age == 0
	return ""
}

// isAdditionalGroup reports whether name is the address of a share group other than
// the queue's own.
func isAdditionalGroup(name string) bool {
	if !kernel.IsShare(name) {
		return false
	}
	addr, create, err := kernel.ParseShare("", name)
	return err == nil && create && !addr.IsOwn()
}

// startOffset parses a position in the syntax of RabbitMQ's x-stream-offset: first,
// last, next, an offset, a timestamp in seconds, or an age such as "7D".
func startOffset(v any) (p kernel.Position, problem string) {
	switch v := v.(type) {
	case string:
		switch v {
		case "first":
			return kernel.Position{Kind: kernel.AtStart}, ""
		case "next":
			return kernel.Position{Kind: kernel.AtEnd}, ""
		case "last":
			return kernel.Position{Kind: kernel.AtLast}, ""
		}
		age, ok := duration(v)
		if !ok {
			return p, "expected first, last, next, an offset, a timestamp or a duration such as '7D'"
		}
		return kernel.Position{Kind: kernel.AtTime, Value: max(time.Now().Add(-age).UnixMilli(), 0)}, ""
	case wire.Timestamp:
		if v > math.MaxInt64/1000 {
			return p, fmt.Sprintf("{value_too_large,%d}", uint64(v))
		}
		return kernel.Position{Kind: kernel.AtTime, Value: int64(v) * 1000}, ""
	}
	n, ok := argument(v).(int64)
	switch {
	case !ok:
		return p, fmt.Sprintf("{unacceptable_type,%s}", typeOf(v))
	case n < 0:
		return p, fmt.Sprintf("{value_negative,%d}", n)
	}
	return kernel.Position{Kind: kernel.AtOffset, Value: n}, ""
}

// retention parses a duration. A number is in milliseconds. A string is a Go duration
// or, as in x-max-age, a number with the unit Y, M, D, h, m or s.
func retention(v any) (d time.Duration, ok bool) {
	switch v := argument(v).(type) {
	case int64:
		if v < 0 || v > math.MaxInt64/int64(time.Millisecond) {
			return 0, false
		}
		return time.Duration(v) * time.Millisecond, true
	case string:
		return duration(v)
	}
	return 0, false
}

const day = 24 * time.Hour

var ageUnits = map[byte]time.Duration{'Y': 365 * day, 'M': 30 * day, 'D': day}

func duration(s string) (time.Duration, bool) {
	if s == "" {
		return 0, false
	}
	if unit, ok := ageUnits[s[len(s)-1]]; ok {
		n, err := strconv.ParseInt(s[:len(s)-1], 10, 64)
		return time.Duration(n) * unit, err == nil && n >= 0 && n <= int64(math.MaxInt64/unit)
	}
	d, err := time.ParseDuration(s)
	return d, err == nil && d >= 0
}
