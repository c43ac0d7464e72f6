// Package mosquitto reads Mosquitto's password and ACL files, and translates ACL lines to MQTT
// rules. The formats are those of mosquitto.conf(5).
package mosquitto

import (
	"errors"
	"fmt"
	"strings"
)

// Password is a line of a password file.
type Password struct{ User, Hash string }

// ParsePasswords reads a password file. The hashes are not checked. Errors name the line but not
// its content, which may be a password.
func ParsePasswords(text string) ([]Password, error) {
	var list []Password
	for i, line := range strings.Split(text, "\n") {
		if strings.TrimSpace(line) == "" || line[0] == '#' {
			continue
		}
		user, hash, ok := strings.Cut(line, ":")
		if !ok {
			return nil, fmt.Errorf("line %d is not user:hash", i+1)
		}
		list = append(list, Password{strings.TrimSpace(user), strings.TrimSpace(hash)})
	}
	return list, nil
}

// Rule is a topic or pattern line.
type Rule struct {
	Line    int
	Access  string // "read", "write", "readwrite" or "deny"
	Filter  string
	Pattern bool // %u and %c in Filter are variables
}

// ACL is an ACL file.
type ACL struct {
	Anonymous []Rule            // the topic lines before the first user line
	Users     map[string][]Rule // the topic lines of each user
	Patterns  []Rule            // for all clients
}

// ParseACL reads an ACL file. Any invalid line is an error, because it may be meant to deny access.
func ParseACL(text string) (*ACL, error) {
	acl := &ACL{Users: make(map[string][]Rule)}
	user := ""
	for i, line := range strings.Split(text, "\n") {
		keyword, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		rest = strings.TrimSpace(rest)
		switch {
		case keyword == "" || keyword[0] == '#':
		case keyword == "user" && rest != "":
			user = rest
		case keyword == "topic" || keyword == "pattern":
			rule, err := parseRule(rest)
			if err != nil {
				return nil, fmt.Errorf("line %d: %w", i+1, err)
			}
			rule.Line = i + 1
			rule.Pattern = keyword == "pattern"
			acl.add(user, rule)
		default:
			return nil, fmt.Errorf("line %d is not a user, topic or pattern line", i+1)
		}
	}
	return acl, nil
}

func (a *ACL) add(user string, r Rule) {
	switch {
	case r.Pattern:
		a.Patterns = append(a.Patterns, r)
	case user == "":
		a.Anonymous = append(a.Anonymous, r)
	default:
		a.Users[user] = append(a.Users[user], r)
	}
}

// parseRule reads "[access] filter". A filter may contain spaces if the access is given.
func parseRule(text string) (Rule, error) {
	r := Rule{Access: "readwrite", Filter: text}
	if access, filter, ok := strings.Cut(text, " "); ok {
		r = Rule{Access: access, Filter: strings.TrimSpace(filter)}
	}
	switch r.Access {
	case "read", "write", "readwrite", "deny":
	default:
		return r, fmt.Errorf("access %q is not read, write, readwrite or deny", r.Access)
	}

	if r.Filter == "" {
		return r, errors.New("the topic is missing")
	}
	levels := strings.Split(r.Filter, "/")
	for i, level := range levels {
		if (len(level) > 1 && strings.ContainsAny(level, "+#")) || (level == "#" && i < len(levels)-1) {
			return r, fmt.Errorf("%q is not a valid topic filter", r.Filter)
		}
	}
	return r, nil
}
