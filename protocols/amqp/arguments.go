package amqp

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/amqp/wire"
)

var queueTypes = map[string]kernel.QueueType{
	"classic": kernel.Classic, "quorum": kernel.Quorum, "stream": kernel.Stream,
}

// Arguments that are referred to outside their rule.
const (
	argQueueType      = "x-queue-type"
	argDeadExchange   = "x-dead-letter-exchange"
	argMaxBytes       = "x-max-length-bytes"
	argMaxAge         = "x-max-age"
	argRetention      = "x-retention"
	argRetentionBytes = "x-retention-bytes"
	argStartOffset    = "x-start-offset"
	argDedupWindow    = "x-deduplication-window"
)

// argumentRule describes a known argument. Arguments without a rule belong to the
// application and are stored unchecked.
type argumentRule struct {
	name  string
	check func(v any) string // returns the reason if v is invalid
	types []kernel.QueueType // queue types that accept it, nil = all
}

var (
	classicAndQuorum = []kernel.QueueType{kernel.Classic, kernel.Quorum}
	onlyClassic      = []kernel.QueueType{kernel.Classic}
	onlyQuorum       = []kernel.QueueType{kernel.Quorum}
	onlyStream       = []kernel.QueueType{kernel.Stream}
)

// queueRules are the arguments of queue.declare, in the order in which RabbitMQ
// validates them and with its error texts (rabbit_amqqueue.erl).
var queueRules = []argumentRule{
	{"x-expires", checkExpires, classicAndQuorum},
	{"x-message-ttl", checkTTL, classicAndQuorum},
	{argDeadExchange, checkString, classicAndQuorum},
	{"x-dead-letter-routing-key", checkString, classicAndQuorum},
	{"x-dead-letter-strategy", oneOf("invalid_dlx_strategy", "at-most-once", "at-least-once"), onlyQuorum},
	{"x-max-length", checkNonNegative, classicAndQuorum},
	{argMaxBytes, checkNonNegative, nil},
	{"x-max-priority", checkMaxPriority, onlyClassic},
	{"x-overflow", oneOf("invalid_overflow", "drop-head", "reject-publish", "reject-publish-dlx"), classicAndQuorum},
	{"x-single-active-consumer", checkBool, classicAndQuorum},
	{"x-delivery-limit", checkInteger, onlyQuorum},
	{"x-consumer-timeout", checkNonNegative, nil},
	{"x-delayed-retry-type", oneOf("invalid_delayed_retry_type", kernel.RetryTypes...), classicAndQuorum},
	{"x-delayed-retry-min", checkNonNegative, classicAndQuorum},
	{"x-delayed-retry-max", checkNonNegative, classicAndQuorum},
	{"x-delayed-retry-multiplier", checkNonNegative, classicAndQuorum},
	{"x-order-by", checkOrderBy, classicAndQuorum},
	{argMaxAge, checkMaxAge, onlyStream},
	{argDedupWindow, checkTTL, nil},

	// Storage and placement hints have no effect, so every queue type accepts them.
	{"x-queue-mode", checkQueueMode, nil},
	{"x-queue-version", checkQueueVersion, nil},
	{"x-queue-master-locator", checkString, nil},
	{"x-queue-leader-locator", oneOf("invalid_queue_locator_arg", "client-local", "balanced", "random", "least-leaders", "min-masters"), nil},
	{"x-max-in-memory-length", checkNonNegative, nil},
	{"x-max-in-memory-bytes", checkNonNegative, nil},
	{"x-quorum-initial-group-size", checkPositive, nil},
	{"x-initial-cluster-size", checkPositive, nil},
	{"x-stream-max-segment-size-bytes", checkNonNegative, nil},
	{"x-stream-filter-size-bytes", checkPositive, nil},
}

// consumerRules are the arguments of basic.consume.
var consumerRules = []argumentRule{
	{"x-priority", checkInteger, nil},
	{"x-consumer-timeout", checkNonNegative, nil},
	{argStreamOffset, func(v any) string { _, problem := streamOffset(v); return problem }, nil},
	{argStreamFilter, func(v any) string { _, problem := streamFilter(v); return problem }, nil},
	{argMatchUnfiltered, checkBool, nil},
}

func invalidArgument(name, queue, vhost, reason string) error {
	return exceptionf(wire.PreconditionFailed, "invalid arg '%s' for queue '%s' in vhost '%s': %s", name, queue, vhost, reason)
}

// queueArguments validates the arguments of queue.declare and stores all of them in
// spec. Of several arguments with the same name, the first one counts.
func queueArguments(args wire.Table, spec *topology.QueueSpec, vhost string) error {
	seen := make(map[string]bool, len(args))
	spec.Arguments = slices.DeleteFunc(arguments(args), func(a kernel.Argument) bool {
		duplicate := seen[a.Name]
		seen[a.Name] = true
		return duplicate || a.Name == argQueueType && a.Value == undefinedQueueType
	})
	if v, ok := args.Get(argQueueType); ok && v != undefinedQueueType {
		name, isString := v.(string)
		if !isString {
			name = typeOf(v)
		}
		if spec.Type, ok = queueTypes[name]; !ok {
			return invalidArgument(argQueueType, spec.Name, vhost, fmt.Sprintf("\"unsupported queue type '%s'\"", name))
		}
	}
	for _, rule := range queueRules {
		v, ok := args.Get(rule.name)
		if !ok {
			continue
		}
		if rule.types != nil && !slices.Contains(rule.types, spec.Type) {
			return exceptionf(wire.PreconditionFailed, "invalid arg '%s' for queue '%s' in vhost '%s' of queue type %s",
				rule.name, spec.Name, vhost, moduleOf(spec.Type))
		}
		switch problem := rule.check(v); {
		case problem != "" && rule.name == argDeadExchange:
			return exceptionf(wire.PreconditionFailed, "invalid type '%s' for arg '%s' in queue '%s' in vhost '%s'", typeOf(v), rule.name, spec.Name, vhost)
		case problem != "":
			return invalidArgument(rule.name, spec.Name, vhost, problem)
		case rule.name == "x-dead-letter-routing-key" && !seen[argDeadExchange]:
			return invalidArgument(rule.name, spec.Name, vhost, "routing_key_but_no_dlx_defined")
		}
	}
	for _, name := range []string{argRetention, argRetentionBytes, argMaxAge, argMaxBytes, argStartOffset, argDedupWindow} {
		v, ok := args.Get(name)
		if !ok || name == argMaxBytes && spec.Type != kernel.Stream {
			continue
		}
		if problem := logArgument(name, v, spec); problem != "" {
			return invalidArgument(name, spec.Name, vhost, problem)
		}
	}
	return nil
}

// undefinedQueueType appears in definitions exported by some RabbitMQ versions and
// means that no type was given.
const undefinedQueueType = "undefined"

// consumerArguments validates the arguments of basic.consume and stores them in opt.
func (ch *channel) consumerArguments(args wire.Table, queue string, opt *kernel.ConsumerOptions) error {
	for _, rule := range consumerRules {
		if v, ok := args.Get(rule.name); ok {
			if problem := rule.check(v); problem != "" {
				return invalidArgument(rule.name, queue, ch.c.vhost, problem)
			}
		}
	}
	opt.Arguments, opt.Replay = arguments(args), replayOptions(args)
	for _, a := range opt.Arguments {
		switch n, _ := a.Value.(int64); a.Name {
		case "x-priority":
			opt.Priority = int(min(max(n, math.MinInt32), math.MaxInt32))
		case "x-consumer-timeout":
			opt.Timeout = time.Duration(min(n, maxTTL)) * time.Millisecond
		}
	}
	return nil
}

// checkType rejects the queue flags that RabbitMQ does not allow on quorum queues and
// streams.
func checkType(spec *topology.QueueSpec, vhost string) error {
	if spec.Type == kernel.Classic {
		return nil
	}
	property := ""
	switch {
	case spec.Name == "":
		return exceptionf(wire.PreconditionFailed, "Cannot declare a server-named queue for type %s", moduleOf(spec.Type))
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
	case wire.Decimal:
		return "decimal"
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

func checkInteger(v any) string {
	_, problem := integerArgument(v)
	return problem
}

// checkRange accepts integers from 0, or from 1 if zero is not allowed, up to high.
func checkRange(v any, allowZero bool, high int64) string {
	n, problem := integerArgument(v)
	switch {
	case problem != "":
		return problem
	case n < 0:
		return fmt.Sprintf("{value_negative,%d}", n)
	case n == 0 && !allowZero:
		return "{value_zero,0}"
	case n > high:
		return fmt.Sprintf("{value_too_large,%d}", n)
	}
	return ""
}

func checkNonNegative(v any) string { return checkRange(v, true, math.MaxInt64) }
func checkPositive(v any) string    { return checkRange(v, false, math.MaxInt64) }
func checkTTL(v any) string         { return checkRange(v, true, maxTTL) }
func checkExpires(v any) string     { return checkRange(v, false, maxTTL) }

func checkOrderBy(v any) string {
	if s, _ := v.(string); kernel.ValidOrderBy(s) {
		return ""
	}
	return "must be key, header:NAME or none"
}

func checkMaxPriority(v any) string {
	if n, _ := integerArgument(v); n > math.MaxUint8 {
		return fmt.Sprintf("{max_value_exceeded,%d}", n)
	}
	return checkNonNegative(v)
}

func checkQueueVersion(v any) string {
	if n, problem := integerArgument(v); problem == "" && (n == 0 || n > 2) {
		return fmt.Sprintf("\"unsupported queue version '%d'\"", n)
	}
	return checkNonNegative(v)
}

func unacceptableType(v any) string { return fmt.Sprintf("{unacceptable_type,%s}", typeOf(v)) }

func checkBool(v any) string {
	if _, ok := v.(bool); !ok {
		return unacceptableType(v)
	}
	return ""
}

func checkString(v any) string {
	if _, ok := v.(string); !ok {
		return unacceptableType(v)
	}
	return ""
}

// oneOf returns a check that accepts the given strings.
func oneOf(problem string, values ...string) func(any) string {
	return func(v any) string {
		if s, ok := v.(string); ok && !slices.Contains(values, s) {
			return problem
		}
		return checkString(v)
	}
}

func checkQueueMode(v any) string {
	return oneOf(fmt.Sprintf("\"unsupported queue mode '%v'\"", v), "default", "lazy")(v)
}

func checkMaxAge(v any) string {
	if s, ok := v.(string); ok {
		if age, valid := kernel.ParseAge(s); !valid || age == 0 {
			return "invalid_max_age"
		}
	}
	return checkString(v)
}

// logArgument stores an argument that configures the log in spec, and returns the reason
// if it is invalid. Retention applies only to a queue, which owns its log. A start offset
// applies only to an additional share group on that log.
func logArgument(name string, v any, spec *topology.QueueSpec) (problem string) {
	switch additional := isAdditionalGroup(spec.Name); {
	case additional && name == argStartOffset:
		spec.Start, problem = startOffset(v)
		return problem
	case additional:
		return "not valid for a share address; set it on the queue that owns the topic"
	case name == argStartOffset:
		return "valid only for an additional share group ($share/<group>/<queue>)"
	case name == argDedupWindow:
		return ""
	}
	if spec.Retention == nil {
		spec.Retention = &kernel.Retention{}
		if spec.Durable && !spec.Exclusive && spec.Type != kernel.Stream {
			spec.Retention.Age = kernel.RetainDay.Age // x-retention-bytes alone keeps the default age
		}
	}
	switch r := spec.Retention; name {
	case argRetentionBytes:
		r.Bytes, _ = integerArgument(v)
		return checkPositive(v)
	case argMaxBytes:
		n, _ := integerArgument(v)
		r.Bytes = max(n, 1) // 0 would mean unlimited
	default:
		age, ok := retention(v)
		if !ok {
			return "expected milliseconds, 0 (delete when settled) or a duration such as '36h' or '7D'"
		}
		if age == 0 && spec.Type == kernel.Stream {
			return "{value_zero,0}" // acks delete nothing from a stream
		}
		r.Age, r.Delete = age, age == 0
	}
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
// last, next, an offset, a timestamp in seconds, or an age such as "7D". Times refer to
// the arrival of a message, not to its timestamp property.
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
		return kernel.Position{Kind: kernel.AtArrival, Value: max(kernel.Millis()-age.Milliseconds(), 0)}, ""
	case wire.Timestamp:
		if v > math.MaxInt64/1000 {
			return p, fmt.Sprintf("{value_too_large,%d}", uint64(v))
		}
		return kernel.Position{Kind: kernel.AtArrival, Value: int64(v) * 1000}, ""
	}
	n, ok := argument(v).(int64)
	switch {
	case !ok:
		return p, unacceptableType(v)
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

// duration parses the syntax of x-max-age or a Go duration.
func duration(s string) (time.Duration, bool) {
	if d, ok := kernel.ParseAge(s); ok {
		return d, true
	}
	d, err := time.ParseDuration(s)
	return d, err == nil && d >= 0
}
