package match

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// ExplainTopicKey says what a binding key on kernel.ExchangeTopic matches. Such a key is either an MQTT filter or
// an AMQP pattern, and a wildcard of the other syntax is an ordinary character.
func ExplainTopicKey(key string) api.KeyExplanation {
	if key == "" {
		return api.KeyExplanation{Matches: "The empty key matches no MQTT topic.", Warning: "The key # would match every topic."}
	}

	separator, one := ".", "*"
	if routing.IsFilterBinding(&kernel.Binding{Exchange: kernel.ExchangeTopic, Key: key}) {
		separator, one = "/", "+"
	}

	levels := strings.Split(key, separator)
	isWildcard := func(level string) bool { return level == one || level == "#" }
	isMistaken := func(level string) bool { return !isWildcard(level) && strings.ContainsAny(level, "*+#") }
	mixesSeparators := separator == "." && kernel.KeyIsName(key)
	if slices.ContainsFunc(levels, isMistaken) || mixesSeparators {
		return api.KeyExplanation{Matches: "The key probably matches nothing that clients publish.", Warning: keyWarning(key)}
	}

	filter := key
	if separator == "." {
		filter = kernel.NameOfKey(key)
	}
	if !slices.ContainsFunc(levels, isWildcard) {
		return api.KeyExplanation{Matches: fmt.Sprintf("The key matches only the MQTT topic '%s'.", filter)}
	}

	example := slices.Clone(levels)
	for i, level := range levels {
		if level == one {
			example[i] = "x"
		} else if level == "#" {
			example[i] = "y/z"
		}
	}
	return api.KeyExplanation{
		Matches: fmt.Sprintf("The key matches the MQTT topics '%s', such as '%s'.", filter, strings.Join(example, "/")),
	}
}

// keyWarning explains a key whose wildcards are misplaced, and suggests a filter if that is a valid one.
func keyWarning(key string) string {
	const rule = "Wildcards must fill a whole level: + or a final # between slashes, or * or # between dots. Others are ordinary characters."

	// In a key with both separators, the dots are more likely part of a name.
	filter := strings.ReplaceAll(key, "*", "+")
	if !kernel.KeyIsName(key) {
		filter = strings.ReplaceAll(filter, ".", "/")
	}
	if !routing.IsFilterBinding(&kernel.Binding{Exchange: kernel.ExchangeTopic, Key: filter}) {
		return rule
	}
	return fmt.Sprintf("%s Did you mean '%s'?", rule, filter)
}
