package mosquitto

import (
	"regexp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// A topic permission is matched against a name or filter in which "." separates levels, "*" is the
// wildcard "+", "/" is a dot and NUL is an asterisk; see auth.Rights.MayName. A published name must
// also match as a routing key, in which dots are separators and asterisks are unchanged.

// Nothing is the permission that allows no name.
const Nothing = "^$"

// Permission is a topic permission on amq.topic.
type Permission struct{ Write, Read string }

// Translator translates ACL rules. Its permissions allow no more than the rules, except as
// DotsAsLevels says.
type Translator struct {
	// DotsAsLevels translates write rules that have a dot in a level. The permission then also
	// allows the topic that has a slash in place of the dot.
	DotsAsLevels bool
	// Report is called for a rule that is left out or restricts more than in Mosquitto.
	Report func(r Rule, problem string)
}

// Translate returns the permission of a client with its own topic lines and the pattern lines.
func (t *Translator) Translate(own, patterns []Rule) Permission {
	rules := slices.Concat(own, patterns)
	return Permission{Write: t.fit(rules, "write"), Read: t.fit(rules, "read")}
}

// fit returns the expression for an access, without the last allowing rules if it is too long.
func (t *Translator) fit(rules []Rule, access string) string {
	rules = slices.DeleteFunc(slices.Clone(rules), func(r Rule) bool { return !t.applies(r, access) })
	for i := len(rules) - 1; i >= 0; i-- {
		if rules[i].Access == "deny" {
			continue
		}
		if text := expression(rules, access == "write"); len(text) <= auth.MaxPattern {
			return text
		}
		t.Report(rules[i], access+" access is left out: the user's rules exceed the size of a permission")
		rules = slices.Delete(rules, i, i+1)
	}
	return Nothing
}

func (t *Translator) applies(r Rule, access string) bool {
	switch {
	case r.Access == "deny":
		t.Report(r, "a subscription whose filter overlaps this topic is refused; Mosquitto accepts it and withholds the messages")
	case !strings.Contains(r.Access, access):
		return false
	case access == "write" && strings.Contains(r.Filter, ".") && !t.DotsAsLevels:
		t.Report(r, "write access is left out: it would also allow "+strings.ReplaceAll(r.Filter, ".", "/")+"; --dots-as-levels accepts that")
		return false
	}
	return true
}

// expression follows Mosquitto's order: a user's denials, the user's other rules, and then the
// same two for the patterns. At least one rule must allow something.
func expression(rules []Rule, write bool) string {
	var ownDeny, ownAllow, patternDeny, patternAllow []string
	for _, r := range rules {
		switch deny := r.Access == "deny"; {
		case deny && r.Pattern:
			patternDeny = append(patternDeny, overlapping(r, write))
		case deny:
			ownDeny = append(ownDeny, overlapping(r, write))
		case r.Pattern:
			patternAllow = append(patternAllow, within(r, write))
		default:
			ownAllow = append(ownAllow, within(r, write))
		}
	}
	if patternAllow != nil {
		ownAllow = append(ownAllow, unless(patternDeny)+anyOf(patternAllow))
	}
	return `(?s)^` + unless(ownDeny) + anyOf(ownAllow) + `\z`
}

func anyOf(list []string) string {
	if len(list) == 1 {
		return list[0]
	}
	return "(?:" + strings.Join(list, "|") + ")"
}

func unless(list []string) string {
	if list == nil {
		return ""
	}
	return "(?!" + strings.Join(list, "|") + ")"
}

// within returns an expression for the names and filters that the rule's filter covers entirely. A
// wildcard in the first level does not cover names that start with "$".
func within(r Rule, write bool) string {
	excluded := ".#"
	if write {
		excluded += "/" // in a routing key, it may be a separator
	}
	var b strings.Builder
	for i, level := range strings.Split(r.Filter, "/") {
		switch {
		case level == "#" && i == 0:
			return `[^$].*`
		case level == "#":
			return b.String() + `(?:\..*)?`
		case level == "+" && i == 0:
			b.WriteString("(?:[^$" + excluded + "][^" + excluded + "]*)?")
		case level == "+":
			b.WriteString(`\.[^` + excluded + "]*")
		case i == 0:
			b.WriteString(literal(level, r.Pattern, write))
		default:
			b.WriteString(`\.` + literal(level, r.Pattern, write))
		}
	}
	return b.String()
}

// overlapping returns an expression for the start of the names and filters that have a topic in
// common with the rule's filter.
func overlapping(r Rule, write bool) string {
	levels := strings.Split(r.Filter, "/")
	separator := `\.`
	if write {
		separator = `[./]`
	}
	rest := `(?:\.#)*\z` // "a/#" includes "a"
	for i, level := range slices.Backward(levels) {
		var text string
		switch {
		case level == "#":
			text = ""
		case level == "+":
			text = `(?:#|[^.]*` + rest + ")"
		case write || i == 0 && strings.HasPrefix(level, "$"): // no wildcard can stand for it
			text = literal(level, r.Pattern, write) + rest
		default:
			text = `(?:#|(?:\*|` + literal(level, r.Pattern, write) + ")" + rest + ")"
		}
		switch {
		case i == 0:
			rest = text
		case level == "#":
			rest = "(?:" + separator + `|\z)`
		default:
			rest = separator + text
		}
	}
	if levels[0] == "#" || levels[0] == "+" {
		return `(?!\$)` + rest
	}
	return rest
}

var (
	readLiteral  = strings.NewReplacer(`\.`, "/", `\*`, `\x00`)
	writeLiteral = strings.NewReplacer(`\.`, "[./]", `\*`, `[*\x00]`)
	variables    = strings.NewReplacer("%u", "{username}", "%c", "{client_id}")
)

// literal returns the expression for a level that is not a wildcard.
func literal(level string, pattern, write bool) string {
	text := readLiteral.Replace(regexp.QuoteMeta(level))
	if write {
		text = writeLiteral.Replace(regexp.QuoteMeta(level))
	}
	if pattern {
		return variables.Replace(text)
	}
	return text
}
