package match

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Four syntaxes meet in the broker: regular expressions in policies and permissions, literal names and prefixes in
// rules, MQTT filters, and the binding keys of AMQP. Nearly any text is valid in each, so these checks only warn.

var (
	// filterWildcard finds a level that is a wildcard in an MQTT filter or a binding key, as in "a/+/b" and "a.#".
	filterWildcard = regexp.MustCompile(`(^|[./])#($|[./])|(^|/)\+($|/)`)
	// globStar finds a star that repeats a literal character, as in "orders*" and "orders\.*".
	globStar = regexp.MustCompile(`(^|[^\\])[\w/-]\*|\\\.\*`)
	// characterClass finds what a star may properly repeat, and in which other characters are literal.
	characterClass = regexp.MustCompile(`\[[^]]*]`)
	// regexpOperator finds what hardly occurs in names, but often in regular expressions.
	regexpOperator = regexp.MustCompile(`^\^|\$$|\\[.dw]|\.\+|\[.+]|\(.+\|.+\)`)
	// foreignPlaceholder finds the placeholders of Mosquitto and EMQX.
	foreignPlaceholder = regexp.MustCompile(`%[uc]($|[^0-9A-Za-z])|\$\{\w+}`)
	// placeholder finds those of MQTT rules and permissions.
	placeholder = regexp.MustCompile(`\{(username|client_id|vhost)}`)
)

// RegexpSyntax returns a warning if a regular expression looks like a glob or a filter, and otherwise "".
func RegexpSyntax(pattern string) string {
	const subject = "the pattern '%s' is a regular expression, in which "
	switch text := characterClass.ReplaceAllString(pattern, "."); {
	case filterWildcard.MatchString(text):
		return fmt.Sprintf(subject+"# and + are no wildcards; .* matches any text", pattern)
	case globStar.MatchString(text):
		return fmt.Sprintf(subject+"* repeats the character before it; .* matches any text, and ^ the start of a name", pattern)
	}
	return ""
}

// PatternWarnings returns the distinct warnings of RegexpSyntax for some patterns.
func PatternWarnings(patterns ...string) (warnings []string) {
	for _, pattern := range patterns {
		if problem := RegexpSyntax(pattern); problem != "" && !slices.Contains(warnings, problem) {
			warnings = append(warnings, problem)
		}
	}
	return warnings
}

// nameSyntax is RegexpSyntax for the name or the prefix in an ACL.
func nameSyntax(acl kernel.ACL) string {
	if acl.Name == kernel.AnyName && !acl.Prefix {
		return ""
	}

	var problem string
	switch {
	case regexpOperator.MatchString(acl.Name):
		problem = "it is no regular expression"
	case strings.ContainsAny(acl.Name, "*?") || filterWildcard.MatchString(acl.Name):
		problem = "it has no wildcards"
	case placeholder.MatchString(acl.Name) || foreignPlaceholder.MatchString(acl.Name):
		return fmt.Sprintf("the name '%s' is taken literally; only MQTT rules and permissions have placeholders", acl.Name)
	default:
		return ""
	}

	text := fmt.Sprintf("the name '%s' is taken literally, and %s", acl.Name, problem)
	if prefix := literalPrefix(acl.Name); prefix != "" {
		text += fmt.Sprintf("; for all names that begin alike, use the prefix '%s' (--prefix)", prefix)
	}
	if acl.Resource == kernel.ResourceTopic && strings.Contains(acl.Name, "/") {
		text += "; the resource topic means a Kafka topic, and MQTT topics need the resource mqtt"
	}
	return text
}

// literalPrefix returns the text with which a glob, a filter or a regular expression seems to begin.
func literalPrefix(pattern string) string {
	pattern = strings.ReplaceAll(strings.TrimPrefix(pattern, "^"), `\.`, ".")
	if i := strings.IndexAny(pattern, `*?#+[($\`); i >= 0 {
		pattern = pattern[:i]
	}
	if strings.HasSuffix(pattern, "..") { // as in ^orders\..*
		pattern = pattern[:len(pattern)-1]
	}
	return strings.TrimPrefix(pattern, ".")
}

// filterSyntax is RegexpSyntax for a filter in an MQTT rule.
func filterSyntax(filter string) string {
	var problem string
	switch {
	case foreignPlaceholder.MatchString(filter):
		problem = "its placeholders are {username} and {client_id}, and other text is taken literally"
	case strings.Contains(filter, "*") || regexpOperator.MatchString(filter):
		problem = "its only wildcards are + for one level and # for the rest, and other text is taken literally"
	case kernel.IsShare(filter):
		problem = "a shared subscription is checked without its $share/GROUP/"
	default:
		return ""
	}
	return fmt.Sprintf("'%s' is an MQTT filter: %s", filter, problem)
}

// userSyntax is RegexpSyntax for the name of a user, a role or an identity.
func userSyntax(name string) string {
	if strings.Contains(name, "*") || regexpOperator.MatchString(name) || filterWildcard.MatchString(name) {
		return fmt.Sprintf("the name '%s' is taken literally, and it has no wildcards", name)
	}
	return ""
}
