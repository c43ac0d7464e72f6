package access

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// A device may subscribe to dev/+/cmd while a rule allows only dev/{username}/cmd. If the subscription were
// routed by its filter, the device's session would store the commands of the whole fleet. The subscription is
// routed by its scope instead. The scope is a narrower filter that still matches every topic of the
// subscription that the user may read, here dev/d1/cmd for the user d1. The scope only saves work: Delivery
// still decides about each message.

// Scope returns the scope of a private subscription. The scope is the filter itself, unless a single MQTT
// rule covers every topic of the filter that the user may read. Scope does not block.
func (r *Rights) Scope(filter string) string {
	if !r.HasMQTTRules() || r.Delegated() || !kernel.HasWildcard(filter) {
		return filter
	}

	// Read access to all of amq.topic allows the topics that no MQTT rule names, unless kernel.DenyOtherTopics applies.
	if _, deniesOthers := r.othersDenial(); !deniesOthers && r.WholeExchange(kernel.OpRead, kernel.ExchangeTopic).Allowed {
		return filter
	}

	var widest string
	var parts []string
	for _, rule := range r.mqttRules(kernel.Read) {
		if rule.Deny {
			continue
		}

		// A rule with a placeholder that has no usable value allows nothing.
		allowed, exact := r.appendFilter(nil, rule.Filter)
		if !exact || !Overlaps(string(allowed), filter) {
			continue
		}

		part := intersect(filter, string(allowed))
		parts = append(parts, part)
		if widest == "" || Covers(part, widest) {
			widest = part
		}
	}

	for _, part := range parts {
		if !Covers(widest, part) {
			return filter
		}
	}
	if widest == "" {
		return filter
	}
	return widest
}

// WiderScope returns the scope that a subscription needs now, given the scope that it has had. A scope never
// shrinks, because the subscription may have a backlog that becomes readable when a rule is restored.
// WiderScope does not block.
func (r *Rights) WiderScope(filter, scope string) string {
	if scope == filter {
		return scope
	}

	// Scope also returns the filter if the user may read none of it. That is no reason to widen the scope.
	switch needed := r.Scope(filter); {
	case Covers(scope, needed), needed == filter && r.readsNothingOf(filter):
		return scope
	case Covers(needed, scope):
		return needed
	}
	return filter // neither scope contains the other, and the filter contains both
}

// readsNothingOf reports whether no rule allows reading a topic that a filter matches.
func (r *Rights) readsNothingOf(filter string) bool {
	for _, rule := range r.mqttRules(kernel.Read) {
		if !rule.Deny && Overlaps(r.expandFilter(rule.Filter), filter) {
			return false
		}
	}
	_, deniesOthers := r.othersDenial()
	return deniesOthers || (!r.Delegated() && !r.WholeExchange(kernel.OpRead, kernel.ExchangeTopic).Allowed)
}

// intersect returns the filter of the topics that match two filters, which must overlap.
func intersect(x, y string) string {
	xs, ys := strings.Split(x, "/"), strings.Split(y, "/")
	var levels []string
	for i := range min(len(xs), len(ys)) {
		switch {
		case xs[i] == "#":
			return strings.Join(append(levels, ys[i:]...), "/")
		case ys[i] == "#":
			return strings.Join(append(levels, xs[i:]...), "/")
		case xs[i] == "+":
			levels = append(levels, ys[i])
		default:
			levels = append(levels, xs[i])
		}
	}
	return strings.Join(levels, "/") // the longer one goes on with "#", which also matches its parent
}
