package cli

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
)

// inForce begins the path of a fact that the API gives only as a queue's argument and as its policy key. The key follows.
const inForce = "in_force."

// millisecondKeys are those of these keys that are durations.
var millisecondKeys = []string{
	queuesettings.MessageTTL, queuesettings.Expires, queuesettings.ConsumerTimeout, queuesettings.DedupWindow,
}

// settingText returns the value of a setting that applies to a queue, with its source, or "" if it has none.
func settingText(queue any, key string) string {
	argument := field(queue, "arguments."+queuesettings.ArgumentPrefix+key)
	policy := field(queue, "effective_policy_definition."+key)
	hasNoLengthLimit := field(queue, "length_limit_ignored") == true || field(queue, "type") == "stream"
	if (argument == nil && policy == nil) || (hasNoLengthLimit && strings.HasPrefix(key, queuesettings.MaxLength)) {
		return ""
	}

	value, source := argument, " (argument)"
	if argument == nil || (policy != nil && policyWins(key, argument, policy)) {
		value, source = policy, " (policy)"
	}

	n, isNumber := value.(int64)
	if !isNumber {
		return cmp.Or(cell(value), `""`) + source
	}
	if slices.Contains(millisecondKeys, key) {
		key += "_ms"
	}
	return figureText(queue, key, n) + source
}

// policyWins reports whether a policy's value changes the limits that the argument gives.
func policyWins(key string, argument, policy any) bool {
	if key == queuesettings.DedupWindow { // it belongs to the topic, not to the limits
		own, _ := argument.(int64)
		other, _ := policy.(int64)
		return other < own
	}

	queue := &kernel.Queue{Arguments: []kernel.Argument{{Name: queuesettings.ArgumentPrefix + key, Value: argument}}}
	declared := queuesettings.Limits(queue, nil, kernel.Unrestricted)
	merged := queuesettings.Limits(queue, []kernel.Argument{{Name: key, Value: policy}}, kernel.Unrestricted)
	return !reflect.DeepEqual(declared, merged)
}
