package access

import (
	"iter"
	"strings"
	"unsafe"

	"github.com/dustin/go-humanize"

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

// QuoteFilter escapes text, so that no part of it counts as a placeholder in a rule's filter.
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
		return kernel.NewError(kernel.CodeInvalid, "the MQTT rules of a user or role have at most %d filters and %s",
			MaxMQTTFilters, humanize.IBytes(MaxMQTTBytes))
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
	if rule.Others {
		if !rule.Deny || rule.Actions != kernel.DenyOtherTopics.Actions || rule.Filter != "" || len(rule.Except) > 0 {
			return invalidRule(rule.Filter, "a rule for the other topics denies readwrite, and has no filter")
		}
		return nil
	}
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

// mqttRules refers to the rules of a role, of kernel.AnyUser, or else of the identity itself. Connections
// share the rules, so placeholders are replaced at each check.
type mqttRules struct {
	list        []kernel.MQTTRule
	role        *kernel.Role
	anyUser     bool
	onlyDenials bool
}

func (r *Rights) addMQTT(s mqttRules) {
	if len(s.list) > 0 {
		r.mqtt = append(r.mqtt, s)
	}
}

func (s *mqttRules) rule(rule *kernel.MQTTRule) Rule {
	return Rule{Source: MQTTRule, MQTT: rule, Role: s.role, AnyUser: s.anyUser}
}

// HasMQTTRules reports whether any MQTT rule, which may be a denial, applies to the identity.
func (r *Rights) HasMQTTRules() bool { return r != nil && len(r.mqtt) > 0 }

// mqttRules yields the MQTT rules for an action, each with its source.
func (r *Rights) mqttRules(act kernel.Action) iter.Seq2[*mqttRules, *kernel.MQTTRule] {
	return func(yield func(*mqttRules, *kernel.MQTTRule) bool) {
		for i := 0; r != nil && i < len(r.mqtt); i++ {
			s := &r.mqtt[i]
			for j := range s.list {
				rule := &s.list[j]
				if rule.Actions.Has(act) && (rule.Deny || !s.onlyDenials) && !yield(s, rule) {
					return
				}
			}
		}
	}
}

// mqttRuleFor returns the MQTT rule that decides about writing a topic name, or about reading every topic
// that a name or filter matches. The first choice is a denial of any of those topics. The second is a single
// rule that allows all of them, and the third is kernel.DenyOtherTopics. mqttRuleFor does not block.
func (r *Rights) mqttRuleFor(act kernel.Action, name string) (decided Rule, found bool) {
	if act == kernel.Write {
		name = literal(name)
	}

	allowed := false
	for s, rule := range r.mqttRules(act) {
		switch {
		case rule.Others && !found:
			decided, found = s.rule(rule), true
		case rule.Deny && !rule.Others && r.denies(rule, name, false):
			return s.rule(rule), true
		case !rule.Deny && !allowed && r.covers(rule.Filter, name):
			decided, found, allowed = s.rule(rule), true, true
		}
	}
	return decided, found
}

// literal returns a message's topic with "+" and "#" replaced by "*", so that they do not act as wildcards.
func literal(topic string) string {
	if kernel.HasWildcard(topic) {
		return literalWildcards.Replace(topic)
	}
	return topic
}

// someAllowRule returns an MQTT rule that allows the action on some topic.
func (r *Rights) someAllowRule(act kernel.Action) (Rule, bool) {
	for s, rule := range r.mqttRules(act) {
		if !rule.Deny {
			return s.rule(rule), true
		}
	}
	return Rule{}, false
}

// othersDenial returns kernel.DenyOtherTopics if the identity has that rule.
func (r *Rights) othersDenial() (Rule, bool) {
	for s, rule := range r.mqttRules(kernel.Read) {
		if rule.Others {
			return s.rule(rule), true
		}
	}
	return Rule{}, false
}

func (r *Rights) covers(filter, name string) bool {
	if !strings.Contains(filter, "{") {
		return Covers(filter, name)
	}
	var buffer [128]byte
	own, exact := r.appendFilter(buffer[:0], filter)
	return exact && Covers(unsafe.String(unsafe.SliceData(own), len(own)), name)
}

// denialAsKey returns an MQTT rule that denies an action on a topic name or filter once dots count as level
// separators too. AMQP bindings treat dots in that way, so "admin.reset" would reach the same queues as
// "admin/reset".
func (r *Rights) denialAsKey(act kernel.Action, name string) (Rule, bool) {
	for s, rule := range r.mqttRules(act) {
		if rule.Deny && !rule.Others && r.denies(rule, name, true) {
			return s.rule(rule), true
		}
	}
	return Rule{}, false
}

// denies reports whether a denial applies to a name. With asKey, dots may count as level separators too.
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

// appendLevel appends one level of a filter with its placeholders replaced. ok is false if a placeholder has
// no usable value. As in Mosquitto, a value may have several levels but no wildcard. The name of an external
// identity may have neither, because a holder who chose the name "alice/x" would reach topics of alice.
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
		case strings.HasPrefix(level, PlaceholderUser) && (!kernel.IsExternal(r.id.User) || !strings.Contains(r.id.Name(), "/")):
			placeholder, value = PlaceholderUser, r.id.Name()
		}
		if value == "" || kernel.HasWildcard(value) {
			return nil, false
		}
		dst, level = append(dst, value...), level[len(placeholder):]
	}
}
