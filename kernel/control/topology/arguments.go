package topology

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// sameQueue checks a redeclaration for equivalence, with RabbitMQ's order and wording.
func (c *Client) sameQueue(q *QueueSpec, old *kernel.Queue) error {
	differ := func(what, received, current string) error {
		return kernel.Errorf(kernel.CodePrecondition, "queue", q.Name,
			"inequivalent arg '%s' for queue '%s' in vhost '%s': received %s but current is %s",
			what, q.Name, c.tenant.Name(), received, current)
	}
	flag := func(v bool) string { return "'" + strconv.FormatBool(v) + "'" }
	durabilityIsFree := old.Implicit && !q.Durable // only a classic queue can be non-durable, so the type is free too

	switch {
	case q.Exclusive != old.Exclusive:
		return locked(c.tenant.Name(), q.Name)
	case q.Durable != old.Durable && !durabilityIsFree:
		return differ("durable", flag(q.Durable), flag(old.Durable))
	case q.AutoDelete != old.AutoDelete:
		return differ("auto_delete", flag(q.AutoDelete), flag(old.AutoDelete))
	case q.Type != old.Type && !durabilityIsFree:
		return differ("x-queue-type", "'"+q.Type.String()+"'", "'"+old.Type.String()+"'")
	}

	for _, s := range queuesettings.All() {
		a, b := queuesettings.Find(q.Arguments, s.Name), queuesettings.Find(old.Arguments, s.Name)
		if s.Compared() && !sameArgument(a, b) {
			return differ(s.Argument(), beside(a, b), beside(b, a))
		}
	}
	return nil
}

// maxArgumentBytes limits the encoded arguments of a queue or exchange, which every node
// keeps in memory.
const maxArgumentBytes = 128 << 10

func checkArgumentSize(kind, name string, args []kernel.Argument) error {
	if n := len(kernel.AppendArguments(nil, args)); n > maxArgumentBytes {
		return kernel.Errorf(kernel.CodeInvalid, kind, name, "arguments of %d bytes exceed the limit of %d", n, maxArgumentBytes)
	}
	return nil
}

// sortedArguments returns a copy of args in the stored order.
func sortedArguments(args []kernel.Argument) []kernel.Argument {
	return slices.SortedStableFunc(slices.Values(args), func(a, b kernel.Argument) int { return strings.Compare(a.Name, b.Name) })
}

// findArgument returns the argument with the given name, or nil.
func findArgument(args []kernel.Argument, name string) *kernel.Argument {
	if i := slices.IndexFunc(args, func(a kernel.Argument) bool { return a.Name == name }); i >= 0 {
		return &args[i]
	}
	return nil
}

// sameArgument compares values; numbers compare as numbers.
func sameArgument(a, b *kernel.Argument) bool {
	if a == nil || b == nil {
		return a == b
	}
	if x, ok := asFloat(a.Value); ok {
		y, ok := asFloat(b.Value)
		return ok && x == y
	}
	if x, ok := a.Value.([]byte); ok {
		y, ok := b.Value.([]byte)
		return ok && bytes.Equal(x, y)
	}
	if _, ok := b.Value.([]byte); ok {
		return false
	}
	return a.Value == b.Value
}

func asFloat(v any) (float64, bool) {
	switch n := v.(type) {
	case int64:
		return float64(n), true
	case float64:
		return n, true
	}
	return 0, false
}

// describe shows a value with its type.
func describe(a *kernel.Argument) string { return beside(a, nil) }

// beside formats a for an error message that compares it with other. The type of a is shown unless other has the same
// type.
func beside(a, other *kernel.Argument) string {
	if a == nil {
		return "none"
	}

	kind, text := "", ""
	switch v := a.Value.(type) {
	case string:
		kind, text = "longstr", v
	case bool:
		kind, text = "bool", strconv.FormatBool(v)
	case int64:
		kind = "signedint"
		if v != int64(int32(v)) {
			kind = "long"
		}
		text = strconv.FormatInt(v, 10)
	case float64:
		kind, text = "double", strconv.FormatFloat(v, 'g', -1, 64)
	case nil:
		kind, text = "void", "undefined"
	default:
		return "a value of another type"
	}

	if other != nil && reflect.TypeOf(other.Value) == reflect.TypeOf(a.Value) {
		return "'" + text + "'"
	}
	return fmt.Sprintf("the value '%s' of type '%s'", text, kind)
}
