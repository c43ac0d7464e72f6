package queuesettings

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// MaxTTL is RabbitMQ's maximum time to live, ten years in milliseconds.
const MaxTTL = 315_360_000_000

// Type is a set of valid values. Its checks return what is wrong with a value, or "".
type Type struct {
	// Choices lists the values of a type that has few, or is nil.
	Choices []string
	// Number is set if the values are integers.
	Number bool
	// CheckArgument takes a field value and answers as RabbitMQ does (rabbit_amqqueue.erl).
	CheckArgument func(v any) string
	// CheckPolicy takes the value of a kernel.Argument. It is nil if no policy key has the type.
	CheckPolicy func(v any) string
}

// The types that the arguments of consumers have too.
var (
	Integer     = Type{Number: true, CheckArgument: checkInteger, CheckPolicy: atLeast(math.MinInt64, "must be a whole number")}
	NonNegative = Type{Number: true, CheckArgument: inRange(true, math.MaxInt64), CheckPolicy: natural}
	Bool        = Type{CheckArgument: checkBool}
)

var (
	positive     = Type{Number: true, CheckArgument: inRange(false, math.MaxInt64), CheckPolicy: aboveZero}
	ttl          = Type{Number: true, CheckArgument: inRange(true, MaxTTL), CheckPolicy: natural}
	positiveTTL  = Type{Number: true, CheckArgument: inRange(false, MaxTTL), CheckPolicy: aboveZero}
	timeout      = Type{Number: true, CheckArgument: inRange(true, math.MaxInt64), CheckPolicy: aboveZero}
	priority     = Type{Number: true, CheckArgument: checkMaxPriority}
	queueVersion = Type{Number: true, CheckArgument: checkQueueVersion}
	queueMode    = Type{CheckArgument: checkQueueMode}
	text         = Type{CheckArgument: checkString, CheckPolicy: policyText}
	age          = Type{CheckArgument: checkMaxAge, CheckPolicy: policyAge}
	orderBy      = Type{CheckArgument: checkOrderBy, CheckPolicy: checkOrderBy}
	retention    = Type{CheckArgument: checkRetention, CheckPolicy: natural}
	position     = Type{CheckArgument: checkPosition}
	// dataGroup accepts any argument, because only the code that declares the queue knows which data groups exist.
	dataGroup = Type{Number: true, CheckArgument: func(any) string { return "" }, CheckPolicy: aboveZero}

	natural   = atLeast(0, "must be a whole number that is not negative")
	aboveZero = atLeast(1, "must be a whole number above 0")
)

// oneOf returns the type of the given strings. problem is RabbitMQ's reason for refusing another.
func oneOf(problem string, choices ...string) Type {
	return Type{
		Choices: choices,
		CheckArgument: func(v any) string {
			if s, ok := v.(string); ok && !slices.Contains(choices, s) {
				return problem
			}
			return checkString(v)
		},
		CheckPolicy: func(v any) string {
			if s, _ := v.(string); slices.Contains(choices, s) {
				return ""
			}
			last := len(choices) - 1
			return "must be " + strings.Join(choices[:last], ", ") + " or " + choices[last]
		},
	}
}

func atLeast(low int64, problem string) func(any) string {
	return func(v any) string {
		if n, ok := v.(int64); !ok || n < low {
			return problem
		}
		return ""
	}
}

func inRange(allowZero bool, high int64) func(any) string {
	return func(v any) string { return checkRange(v, allowZero, high) }
}

func integerArgument(v any) (n int64, problem string) {
	n, ok := fieldtable.Argument(v).(int64)
	if !ok {
		return 0, fmt.Sprintf("\"expected integer, got %s\"", fieldtable.TypeName(v))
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

// UnacceptableType returns RabbitMQ's reason for refusing a value of the wrong type.
func UnacceptableType(v any) string {
	return fmt.Sprintf("{unacceptable_type,%s}", fieldtable.TypeName(v))
}

func checkString(v any) string {
	if _, ok := v.(string); !ok {
		return UnacceptableType(v)
	}
	return ""
}

func checkMaxPriority(v any) string {
	if n, _ := integerArgument(v); n > math.MaxUint8 {
		return fmt.Sprintf("{max_value_exceeded,%d}", n)
	}
	return checkRange(v, true, math.MaxInt64)
}

func checkQueueVersion(v any) string {
	if n, problem := integerArgument(v); problem == "" && (n == 0 || n > 2) {
		return fmt.Sprintf("\"unsupported queue version '%d'\"", n)
	}
	return checkRange(v, true, math.MaxInt64)
}

func checkMaxAge(v any) string {
	if s, ok := v.(string); ok {
		if age, valid := kernel.ParseAge(s); !valid || age == 0 {
			return "invalid_max_age"
		}
	}
	return checkString(v)
}

func checkBool(v any) string {
	if _, ok := v.(bool); !ok {
		return UnacceptableType(v)
	}
	return ""
}

func checkOrderBy(v any) string {
	if s, _ := v.(string); kernel.ValidOrderBy(s) {
		return ""
	}
	return "must be key, header:NAME or none"
}

func checkQueueMode(v any) string {
	return oneOf(fmt.Sprintf("\"unsupported queue mode '%v'\"", v), "default", "lazy").CheckArgument(v)
}

func checkRetention(v any) string {
	if _, ok := parseRetention(v); !ok {
		return "expected milliseconds, 0 (delete when settled) or a duration such as '36h' or '7D'"
	}
	return ""
}

func checkPosition(v any) string {
	_, problem := ParsePosition(v)
	return problem
}

func policyText(v any) string {
	if _, ok := v.(string); !ok {
		return "must be a string"
	}
	return ""
}

func policyAge(v any) string {
	s, _ := v.(string)
	if d, ok := kernel.ParseAge(s); !ok || d == 0 {
		return "must be a positive number with the unit Y, M, D, h, m or s"
	}
	return ""
}

// ParsePosition parses a position in the syntax of RabbitMQ's x-stream-offset: first,
// last, next, an offset, a timestamp in seconds, or an age such as "7D". Times refer to
// the arrival of a message, not to its timestamp property. problem is as in Type.
func ParsePosition(v any) (p kernel.Position, problem string) {
	switch v := fieldtable.Value(v).(type) {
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
	case fieldtable.Timestamp:
		if v > math.MaxInt64/1000 {
			return p, fmt.Sprintf("{value_too_large,%d}", uint64(v))
		}
		return kernel.Position{Kind: kernel.AtArrival, Value: int64(v) * 1000}, ""
	}

	n, ok := fieldtable.Argument(v).(int64)
	switch {
	case !ok:
		return p, UnacceptableType(v)
	case n < 0:
		return p, fmt.Sprintf("{value_negative,%d}", n)
	}
	return kernel.Position{Kind: kernel.AtOffset, Value: n}, ""
}

// parseRetention parses a duration. A number is in milliseconds. A string is a Go duration
// or, as in x-max-age, a number with the unit Y, M, D, h, m or s.
func parseRetention(v any) (d time.Duration, ok bool) {
	switch v := fieldtable.Argument(v).(type) {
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
