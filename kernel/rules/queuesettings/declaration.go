package queuesettings

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// Declaration is what a client says about a queue. An empty Name asks for a generated one. A name
// that is a share address declares that group as a queue.
type Declaration struct {
	Name       string
	Type       kernel.QueueType
	Durable    bool
	Exclusive  bool
	AutoDelete bool
	Implicit   bool // see kernel.Queue.Implicit
	// Start is where a new additional group begins; the zero value means the end. It gives
	// CodePrecondition if a subscription already created the group.
	Start kernel.Position
	// Arguments may have any field values. After Resolve they are kernel.Argument values.
	Arguments fieldtable.Table
	// Declarer and ByRule become the fields of that name in kernel.Queue. They are used only if the operator declares
	// the queue and Declarer is set.
	Declarer kernel.Owner
	ByRule   bool

	resolved bool
}

// undefinedQueueType appears in definitions exported by some RabbitMQ versions and
// means that no type was given.
const undefinedQueueType = "undefined"

var queueTypes = map[string]kernel.QueueType{"classic": kernel.Classic, "quorum": kernel.Quorum, "stream": kernel.Stream}

// Resolve validates the declaration and sets Type and Start from its arguments. If an argument is repeated,
// the first wins. defaultType applies if the declaration names no type. Once Resolve has succeeded, further calls do
// nothing. Errors: CodePrecondition, with RabbitMQ's texts.
func (d *Declaration) Resolve(tenant string, defaultType kernel.QueueType) error {
	if d.resolved {
		return nil
	}

	given := slices.DeleteFunc(slices.Clone(d.Arguments), func(a kernel.Argument) bool {
		return a.Name == ArgumentPrefix+ConsumerTimeout && IsUnsetTimeout(a.Value)
	})
	if Find(given, QueueType) == nil && d.Type == kernel.Classic && defaultType != kernel.Classic && d.takesDefaultType() {
		given = append(given, kernel.Argument{Name: ArgumentPrefix + QueueType, Value: defaultType.String()})
	}
	seen := make(map[string]bool, len(given))
	d.Arguments = slices.DeleteFunc(fieldtable.Arguments(given), func(a kernel.Argument) bool {
		duplicate := seen[a.Name]
		seen[a.Name] = true
		return duplicate || (a.Name == ArgumentPrefix+QueueType && a.Value == undefinedQueueType)
	})
	if err := d.setType(tenant, Find(given, QueueType)); err != nil {
		return err
	}

	for i := range table {
		s := &table[i]
		if a := Find(given, s.Name); a != nil && !s.is(policyOnly) {
			if err := d.checkArgument(tenant, s, a.Value); err != nil {
				return err
			}
		}
	}

	if a := Find(given, StartOffset); a != nil {
		d.Start, _ = ParsePosition(a.Value)
	}
	err := d.checkFlags(tenant)
	d.resolved = err == nil
	return err
}

// IsUnsetTimeout reports whether the value of x-consumer-timeout stands for an option that is not set. RabbitMQ does not
// check the type of that argument, so applications get away with such values.
func IsUnsetTimeout(v any) bool { return v == nil || v == "" || v == false }

// takesDefaultType is false for the queues that only the classic type supports, as in RabbitMQ.
func (d *Declaration) takesDefaultType() bool {
	return d.Durable && !d.Exclusive && !d.AutoDelete && d.Name != "" && !kernel.IsShare(d.Name)
}

// setType applies the argument for the type, which may be nil.
func (d *Declaration) setType(tenant string, a *kernel.Argument) error {
	if a == nil || a.Value == undefinedQueueType {
		return nil
	}
	name, ok := a.Value.(string)
	if !ok {
		name = fieldtable.TypeName(a.Value)
	}
	if d.Type, ok = queueTypes[name]; !ok {
		return InvalidArgument(a.Name, d.Name, tenant, fmt.Sprintf("\"unsupported queue type '%s'\"", name))
	}
	return nil
}

func (d *Declaration) checkArgument(tenant string, s *Setting, v any) error {
	if !s.fits(d.Type) {
		return NotOfType(s.Argument(), d.Name, tenant, d.Type)
	}
	problem := s.Type.CheckArgument(v)
	if problem != "" && s.Name == DeadLetterExchange {
		return refuse("invalid type '%s' for arg '%s' in queue '%s' in vhost '%s'",
			fieldtable.TypeName(v), s.Argument(), d.Name, tenant)
	}
	problem = cmp.Or(problem, d.conflict(s, v))
	if problem != "" {
		return InvalidArgument(s.Argument(), d.Name, tenant, problem)
	}
	return nil
}

// conflict returns why a valid value does not fit the rest of the declaration, or "".
func (d *Declaration) conflict(s *Setting, v any) string {
	stream, additional := d.Type == kernel.Stream, isAdditionalGroup(d.Name)
	switch {
	case s.Name == DeadLetterKey && Find(d.Arguments, DeadLetterExchange) == nil:
		return "routing_key_but_no_dlx_defined"
	case additional && (s.is(ofLog) || (stream && s.Name == MaxLengthBytes)):
		return "not valid for a share address; set it on the queue that owns the topic"
	case additional && s.Name == Overflow && v != overflowModes[kernel.DropHead] && d.hasLengthLimit():
		return "not valid with a length limit on a share address, " +
			"because only the queue that owns the topic may refuse publishes; use drop-head"
	case !additional && s.Name == StartOffset:
		return "valid only for an additional share group ($share/<group>/<queue>)"
	case stream && s.Name == Retention:
		if age, _ := parseRetention(v); age == 0 {
			return "{value_zero,0}" // acks delete nothing from a stream
		}
	}
	return ""
}

// DeclaredRetention returns the retention that a declaration gives, and which of its limits come from an argument. For
// a stream, x-max-age and x-max-length-bytes take precedence. A nil q stands for a queue without arguments.
func DeclaredRetention(q *kernel.Queue) (r kernel.Retention, hasAge, hasSize bool) {
	q = cmp.Or(q, &kernel.Queue{})
	age, size := Find(q.Arguments, Retention), Find(q.Arguments, RetentionBytes)
	switch {
	case q.Type == kernel.Stream: // unlimited by default, as in RabbitMQ
		age = cmp.Or(Find(q.Arguments, MaxAge), age)
		size = cmp.Or(Find(q.Arguments, MaxLengthBytes), size)
	case age == nil && size == nil:
		r = kernel.RetainDay
	case q.Durable && !q.Exclusive:
		r.Age = kernel.RetainDay.Age
	}

	if age != nil {
		r.Age, _ = parseRetention(age.Value)
		r.Delete = r.Age == 0
	}
	if size != nil {
		n, _ := size.Value.(int64)
		r.Bytes = max(n, kernel.RetainNoBytes)
	}
	return r, age != nil, size != nil
}

// checkFlags rejects the queue flags that RabbitMQ does not allow on quorum queues and
// streams.
func (d *Declaration) checkFlags(tenant string) error {
	if d.Type == kernel.Classic {
		return nil
	}

	property := ""
	switch {
	case d.Name == "":
		return refuse("Cannot declare a server-named queue for type %s", Module(d.Type))
	case !d.Durable:
		property = "non-durable"
	case d.Exclusive:
		property = "exclusive-owner"
	case d.AutoDelete:
		property = "auto-delete"
	default:
		return nil
	}

	return refuse("invalid property '%s' for queue '%s' in vhost '%s'", property, d.Name, tenant)
}

func (d *Declaration) hasLengthLimit() bool {
	return Find(d.Arguments, MaxLength) != nil || Find(d.Arguments, MaxLengthBytes) != nil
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

// Module returns the name that RabbitMQ uses for a queue type in errors.
func Module(t kernel.QueueType) string {
	switch t {
	case kernel.Quorum:
		return "rabbit_quorum_queue"
	case kernel.Stream:
		return "rabbit_stream_queue"
	}
	return "rabbit_classic_queue"
}

// InvalidArgument returns RabbitMQ's error for an argument of a queue or of one of its consumers.
func InvalidArgument(argument, queue, tenant, problem string) error {
	return refuse("invalid arg '%s' for queue '%s' in vhost '%s': %s", argument, queue, tenant, problem)
}

// NotOfType returns RabbitMQ's error for an argument that a type of queue lacks.
func NotOfType(argument, queue, tenant string, t kernel.QueueType) error {
	return refuse("invalid arg '%s' for queue '%s' in vhost '%s' of queue type %s", argument, queue, tenant, Module(t))
}

func refuse(format string, args ...any) error {
	return kernel.NewError(kernel.CodePrecondition, format, args...)
}
