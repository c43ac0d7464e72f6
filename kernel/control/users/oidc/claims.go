package oidc

import (
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// ClaimMapping says where a token has its holder's name and permissions. The name of a claim may be a
// path into nested objects, such as realm_access.roles.
type ClaimMapping struct {
	// Name is the claim with the holder's name.
	Name string
	// Tenant is the claim with the tenant of clients that name none. It may be empty.
	Tenant string
	// Roles and Scopes are claims that hold a list, or a string of values separated by spaces.
	Roles, Scopes []string
	// ScopePrefix starts the scopes that are meant for the broker.
	ScopePrefix string
}

func (m ClaimMapping) name(c *claims) string { return c.text(m.Name) }

func (m ClaimMapping) convert(c *claims, audience string) (*auth.Claims, error) {
	out := &auth.Claims{Name: m.name(c), Issued: c.IssuedAt.Time(), Expires: c.Expiry.Time()}
	if out.Issued.IsZero() { // it may be older than any revocation
		out.Issued = time.Unix(0, 0)
	}
	if out.Name == "" {
		return nil, refusal("the token has no claim '%s' with a name", m.Name)
	}

	if m.Tenant != "" {
		out.Tenant = c.text(m.Tenant)
	}
	for _, name := range m.Roles {
		out.Roles = append(out.Roles, values(lookup(c.all, name))...)
	}

	for _, scope := range m.scopes(c, audience) {
		if tag, ok := strings.CutPrefix(scope, "tag:"); ok {
			out.Tags = append(out.Tags, tag)
		} else if text, ok := strings.CutPrefix(scope, mqttScopePrefix); ok {
			rule, ok := m.parseMQTTScope(text, c)
			if !ok { // it may be meant to deny access
				return nil, refusal("the scope '%.200s' is not a valid MQTT rule", scope)
			}
			out.Rules = append(out.Rules, rule)
		} else if rule, ok := parseScope(scope, m.variables(c)); ok {
			out.Rules = append(out.Rules, rule)
		}
	}
	return out, nil
}

// scopes returns the broker's scopes without their prefix. They are sorted, so that tokens with the
// same scopes have equal grants.
func (m ClaimMapping) scopes(c *claims, audience string) []string {
	var scopes []string
	for _, name := range m.Scopes {
		value := lookup(c.all, name)
		if byAudience, ok := value.(map[string]any); ok { // RabbitMQ's form for several resource servers
			scopes = append(scopes, values(byAudience[audience])...)
		}
		for _, scope := range values(value) {
			if rest, ok := strings.CutPrefix(scope, m.ScopePrefix); ok {
				scopes = append(scopes, rest)
			}
		}
	}
	slices.Sort(scopes)
	return slices.Compact(scopes)
}

// text returns a claim, or "" if it is not a string.
func (c *claims) text(name string) string {
	text, _ := lookup(c.all, name).(string)
	return text
}

// lookup returns the value at a path, or nil. The names along the path may contain dots themselves.
func lookup(object map[string]any, path string) any {
	if value, ok := object[path]; ok {
		return value
	}
	for i := range len(path) {
		if inner, ok := object[path[:i]].(map[string]any); ok && path[i] == '.' {
			if value := lookup(inner, path[i+1:]); value != nil {
				return value
			}
		}
	}
	return nil
}

// values returns the strings of a list, or the words of a string.
func values(claim any) []string {
	if text, ok := claim.(string); ok {
		return strings.Fields(text)
	}
	list, _ := claim.([]any)
	var texts []string
	for _, value := range list {
		if text, ok := value.(string); ok {
			texts = append(texts, text)
		}
	}
	return texts
}
