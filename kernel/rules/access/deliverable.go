package access

import "github.com/trivium-mq/trivium/kernel"

// NoDelivery reports whether Delivery is certain to refuse every message of a filter. It is false if that depends on
// several rules together. It does not block.
func (r *Rights) NoDelivery(filter string) bool {
	if !kernel.HasWildcard(filter) {
		return !r.Delivery(filter, filter)
	}

	allowsSome := r.Delegated()
	for _, rule := range r.mqttRules(kernel.Read) {
		switch {
		case !rule.Deny:
			allowed, exact := r.appendFilter(nil, rule.Filter)
			allowsSome = allowsSome || (exact && Overlaps(string(allowed), filter))
		case !rule.Others && len(rule.Except) == 0 && r.covers(rule.Filter, filter):
			return true
		}
	}
	if allowsSome {
		return false
	}

	_, deniesOthers := r.othersDenial()
	return deniesOthers || !r.WholeExchange(kernel.OpRead, kernel.ExchangeTopic).Allowed
}
