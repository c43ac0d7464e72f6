package mosquitto

import (
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

// Translate returns the MQTT rules for one client, given the client's own topic lines and the pattern lines, which
// apply to all clients.
//
// Mosquitto takes the first line that applies, in this order: the user's denials, the user's other lines, the patterns'
// denials, and the other patterns. A user's own line therefore overrides a pattern's denial. In Trivium's MQTT rules a
// denial always wins, so Translate adds the user's own topics as exceptions to each denial of a pattern.
func Translate(own, patterns []Rule) (rules []kernel.MQTTRule) {
	for _, line := range own {
		rules = line.appendTo(rules)
	}
	allowed := slices.DeleteFunc(slices.Clone(rules), func(r kernel.MQTTRule) bool { return r.Deny })
	for _, line := range patterns {
		if line.Access != "deny" {
			rules = line.appendTo(rules)
			continue
		}
		read, write := line.denial(kernel.Read, allowed), line.denial(kernel.Write, allowed)
		if slices.Equal(read.Except, write.Except) {
			read.Actions |= write.Actions
			rules = append(rules, read)
		} else {
			rules = append(rules, read, write)
		}
	}
	return rules
}

// appendTo appends the rule of a line, unless the line has no effect.
func (r Rule) appendTo(rules []kernel.MQTTRule) []kernel.MQTTRule {
	rule := kernel.MQTTRule{Deny: r.Access == "deny", Filter: r.filter()}
	// Mosquitto reserves every name that begins with $share or $SYS, even if the first level is longer, as in
	// $shared/x.
	shared := strings.HasPrefix(r.Filter, "$share")
	system := strings.HasPrefix(r.Filter, kernel.SystemRoot) && !strings.HasPrefix(r.Filter, kernel.SystemRoot+"/")
	if rule.Deny || (r.Access != "write" && !shared) {
		rule.Actions = rule.Actions.With(kernel.Read)
	}
	if rule.Deny || (r.Access != "read" && !shared && !system) {
		rule.Actions = rule.Actions.With(kernel.Write)
	}

	if rule.Actions == 0 {
		return rules
	}
	return append(rules, rule)
}

// denial translates a pattern line that denies access into the rule for one action. The filters in allowed that may
// overlap the pattern become exceptions.
func (r Rule) denial(act kernel.Action, allowed []kernel.MQTTRule) kernel.MQTTRule {
	rule := kernel.MQTTRule{Deny: true, Actions: kernel.Actions(0).With(act), Filter: r.filter()}
	// The value of %u or %c may contain slashes, so only the levels before the first variable are known.
	before, _, variable := strings.Cut(r.Filter, "%")
	before = access.QuoteFilter(before[:strings.LastIndexByte(before, '/')+1])
	for _, own := range allowed {
		overlaps := access.Overlaps(rule.Filter, own.Filter)
		if variable {
			overlaps = before == "" || access.Overlaps(before+"#", own.Filter)
		}
		if overlaps && own.Actions.Has(act) {
			rule.Except = append(rule.Except, own.Filter)
		}
	}
	return rule
}

var variables = strings.NewReplacer("%u", access.PlaceholderUser, "%c", access.PlaceholderClient)

// filter returns the line's filter in the syntax of an MQTT rule.
func (r Rule) filter() string {
	if r.Pattern {
		return variables.Replace(access.QuoteFilter(r.Filter))
	}
	return access.QuoteFilter(r.Filter)
}
