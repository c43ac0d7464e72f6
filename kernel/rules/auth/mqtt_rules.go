package auth

import (
	"strings"
	"unsafe"

	"github.com/trivium-mq/trivium/kernel"
)

// MaxMQTTFilters and MaxMQTTBytes limit the MQTT rules of one user in a tenant, or of one role.
const (
	MaxMQTTFilters = 16384
	MaxMQTTBytes   = 1 << 20
)

// The placeholders of a kernel.MQTTRule.
const (
	PlaceholderUser   = "{username}"
	PlaceholderClient = "{client_id}"
	escapedBrace      = "{{"
)

// QuoteFilter returns the text in a rule's filter that stands for text itself.
func QuoteFilter(text string) string { return strings.ReplaceAll(text, "{", escapedBrace) }

var (
	withoutPlaceholders = strings.NewReplacer(escapedBrace, "x", PlaceholderUser, "x", PlaceholderClient, "x")
	// literalWildcards gives the name that subscribers see if a routing key has these characters.
	literalWildcards = strings.NewReplacer("+", "*", "#", "*")
)

// accessNames holds the names of the actions that a rule can have.
var accessNames = map[kernel.Actions]string{
	kernel.Actions(0).With(kernel.Read):                    "read",
	kernel.Actions(0).With(kernel.Write):                   "write",
	kernel.Actions(0).With(kernel.Read).With(kernel.Write): "readwrite",
}

// NewMQTTRule returns the rule with an effect, "allow" or "deny", and an access, "read", "write" or
// "readwrite". Errors: CodeInvalid.
func NewMQTTRule(effect, access, filter string, except ...string) (kernel.MQTTRule, error) {
	rule := kernel.MQTTRule{Deny: effect == "deny", Filter: filter}
	if len(except) > 0 {
		rule.Except = except
	}
	for actions, name := range accessNames {
		if name == access {
			rule.Actions = actions
		}
	}
	if !rule.Deny && effect != "allow" {
		return rule, invalidRule(filter, "the effect must be allow or deny")
	}
	return rule, checkMQTTRule(&rule)
}

// MQTTRuleWords returns the effect and the access that NewMQTTRule takes for a rule.
func MQTTRuleWords(rule *kernel.MQTTRule) (effect, access string) {
	if rule.Deny {
		return "deny", accessNames[rule.Actions]
	}
	return "allow", accessNames[rule.Actions]
}

// CheckMQTTRules returns CodeInvalid if a rule is invalid, or if there are too many.
func CheckMQTTRules(rules []kernel.MQTTRule) error {
	filters, bytes := 0, 0
	for i := range rules {
		if err := checkMQTTRule(&rules[i]); err != nil {
			return err
		}
		filters += 1 + len(rules[i].Except)
		bytes += MQTTRuleBytes(&rules[i])
	}
	if filters > MaxMQTTFilters || bytes > MaxMQTTBytes {
		return kernel.NewError(kernel.CodeInvalid, "the MQTT rules of a user or role have at most %d filters and %d bytes", MaxMQTTFilters, MaxMQTTBytes)
	}
	return nil
}

// MQTTRuleBytes returns the length of a rule's filters.
func MQTTRuleBytes(rule *kernel.MQTTRule) int {
	n := len(rule.Filter)
	for _, filter := range rule.Except {
		n += len(filter)
	}
	return n
}

func checkMQTTRule(rule *kernel.MQTTRule) error {
	if accessNames[rule.Actions] == "" {
		return invalidRule(rule.Filter, "the access must be read, write or readwrite")
	}
	if !rule.Deny && len(rule.Except) > 0 {
		return invalidRule(rule.Filter, "only a denial can have exceptions")
	}

	for _, filter := range append([]string{rule.Filter}, rule.Except...) {
		if kernel.CheckFilter(filter) != nil {
			return invalidRule(filter, "not a valid topic filter")
		}
		if strings.Contains(withoutPlaceholders.Replace(filter), "{") {
			return invalidRule(filter, "the placeholders are {username} and {client_id}; write {{ for a brace")
		}
	}
	return nil
}

func invalidRule(filter, problem string) error {
	return kernel.NewError(kernel.CodeInvalid, "MQTT rule '%.200s': %s", filter, problem)
}

// mqttRules refers to the rules of a role, or without one to those of the identity itself. They are
// shared between connections, so placeholders are replaced at each check.
type mqttRules struct {
	role *kernel.Role
	list []kernel.MQTTRule
}

// HasMQTTRules reports whether MQTT rules decide which MQTT topics the identity may use.
func (r *Rights) HasMQTTRules() bool { return r != nil && len(r.mqtt) > 0 }

// Decision is the answer of the MQTT rules.
type Decision struct {
	Allowed bool
	Rule    *kernel.MQTTRule // that decided; nil if none applies
	Role    *kernel.Role     // that has Rule; nil for the identity's own
}

// Decide applies the MQTT rules, which r must have, to writing a topic name or to reading all that a
// name or filter matches. For that, one rule must allow the whole filter and no denial may overlap it.
func (r *Rights) Decide(act kernel.Action, name string) (d Decision) {
	if act == kernel.Write && kernel.HasWildcard(name) {
		name = literalWildcards.Replace(name)
	}
	for _, rules := range r.mqtt {
		for i := range rules.list {
			switch rule := &rules.list[i]; {
			case !rule.Actions.Has(act):
			case rule.Deny && r.denies(rule, name, false):
				return Decision{Rule: rule, Role: rules.role}
			case !rule.Deny && !d.Allowed && r.covers(rule.Filter, name):
				d = Decision{Allowed: true, Rule: rule, Role: rules.role}
			}
		}
	}
	return d
}

// MayReadMessage is Decide for reading a message, in whose topic "+" and "#" are no wildcards.
func (r *Rights) MayReadMessage(topic string) bool {
	if kernel.HasWildcard(topic) {
		topic = literalWildcards.Replace(topic)
	}
	return r.Decide(kernel.Read, topic).Allowed
}

func (r *Rights) covers(filter, name string) bool {
	if !strings.Contains(filter, "{") {
		return Covers(filter, name)
	}
	var buffer [128]byte
	own, exact := r.appendFilter(buffer[:0], filter)
	return exact && Covers(unsafe.String(unsafe.SliceData(own), len(own)), name)
}

// DeniesAsKey reports whether an MQTT rule denies writing a topic name if dots separate levels too.
// They do for AMQP bindings, so "admin.reset" would reach the same queues as "admin/reset".
func (r *Rights) DeniesAsKey(name string) bool {
	if !r.HasMQTTRules() {
		return false
	}
	if kernel.HasWildcard(name) {
		name = literalWildcards.Replace(name)
	}

	for _, rules := range r.mqtt {
		for i := range rules.list {
			if rule := &rules.list[i]; rule.Deny && rule.Actions.Has(kernel.Write) && r.denies(rule, name, true) {
				return true
			}
		}
	}
	return false
}

// denies reports whether a denial applies to a name, or with asKey to its routing key.
func (r *Rights) denies(rule *kernel.MQTTRule, name string, asKey bool) bool {
	filter := rule.Filter
	var buffer [128]byte
	if strings.Contains(filter, "{") {
		own, _ := r.appendFilter(buffer[:0], filter)
		filter = unsafe.String(unsafe.SliceData(own), len(own))
	}
	matches := Overlaps(filter, name) || (asKey && matchesAsKey(filter, name))
	if !matches {
		return false
	}

	for _, except := range rule.Except {
		if r.covers(except, name) {
			return false
		}
	}
	return true
}

// matchesAsKey reports whether a filter matches a name if dots separate levels too.
func matchesAsKey(filter, name string) bool {
	if !strings.Contains(name, ".") && !strings.Contains(filter, ".") {
		return false
	}
	return Overlaps(strings.ReplaceAll(filter, ".", "/"), strings.ReplaceAll(name, ".", "/"))
}

// appendFilter appends a rule's filter with its placeholders replaced. A level whose placeholder has
// no usable value becomes "+", and exact is then false.
func (r *Rights) appendFilter(dst []byte, filter string) (_ []byte, exact bool) {
	exact = true
	for more := true; more; {
		var level string
		level, filter, more = strings.Cut(filter, "/")
		if next, ok := r.appendLevel(dst, level); ok {
			dst = next
		} else {
			dst, exact = append(dst, '+'), false
		}
		if more {
			dst = append(dst, '/')
		}
	}
	return dst, exact
}

// appendLevel is appendFilter for one level. As in Mosquitto, a value may have several levels but no
// wildcard. An external name may have neither, because its holder may have chosen it to lie below
// another's.
func (r *Rights) appendLevel(dst []byte, level string) (_ []byte, ok bool) {
	for {
		i := strings.IndexByte(level, '{')
		if i < 0 {
			return append(dst, level...), true
		}

		dst, level = append(dst, level[:i]...), level[i:]
		var placeholder, value string
		switch {
		case strings.HasPrefix(level, escapedBrace):
			placeholder, value = escapedBrace, "{"
		case strings.HasPrefix(level, PlaceholderClient) && r.mqttClient:
			placeholder, value = PlaceholderClient, r.client
		case strings.HasPrefix(level, PlaceholderUser) && (r.id.Grant == nil || !strings.Contains(r.id.Name(), "/")):
			placeholder, value = PlaceholderUser, r.id.Name()
		}
		if value == "" || kernel.HasWildcard(value) {
			return nil, false
		}
		dst, level = append(dst, value...), level[len(placeholder):]
	}
}

// impliedByMQTTRules reports whether the rules give a permission that their topics need: that on
// kernel.ExchangeTopic, or read on a shared subscription to a permitted filter.
func (r *Rights) impliedByMQTTRules(kind Resource, act kernel.Action, name string) bool {
	if !r.HasMQTTRules() {
		return false
	}
	if kind == ResourceExchange {
		return name == kernel.ExchangeTopic && r.allowsSomeTopic(act)
	}
	if act != kernel.Read || !kernel.IsShare(name) {
		return false
	}
	addr, create, err := kernel.ParseShare("", name)
	return err == nil && create && r.Decide(act, addr.Topic).Allowed
}

func (r *Rights) allowsSomeTopic(act kernel.Action) bool {
	for _, rules := range r.mqtt {
		for i := range rules.list {
			if !rules.list[i].Deny && rules.list[i].Actions.Has(act) {
				return true
			}
		}
	}
	return false
}
