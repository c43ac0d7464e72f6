package oidc

import (
	"net/url"
	"regexp"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// variables returns the regular expression that replaces {name} in a scope, or false if there is none.
type variables func(name string) (expr string, ok bool)

// variables offers {vhost} and the string claims of c. The tenant and the holder's name are left to
// the permission check. Another claim must be a single word of a routing key. As in RabbitMQ,
// {client_id} is a claim: the client ID of a connection is chosen by the client.
func (m ClaimMapping) variables(c *claims) variables {
	return func(name string) (string, bool) {
		switch name {
		case m.Name, "username":
			return "{username}", true
		case "vhost":
			return "{vhost}", true
		}
		value := c.text(name)
		return regexp.QuoteMeta(value), value != "" && !strings.ContainsAny(value, "./*+#")
	}
}

// parseScope converts a scope of rabbitmq_auth_backend_oauth2, which has the form
// action:vhost/name or action:vhost/name/key. Each part is percent-encoded, and "*" matches any text.
// It returns false for any other scope.
func parseScope(scope string, vars variables) (kernel.Rule, bool) {
	action, rest, _ := strings.Cut(scope, ":")
	parts := strings.Split(rest, "/")
	if len(parts) == 2 {
		parts = append(parts, "*")
	}
	if len(parts) != 3 {
		return kernel.Rule{}, false
	}

	tenant, err := url.PathUnescape(parts[0])
	// A rule cannot express a literal "*" in a tenant.
	validTenant := err == nil && tenant != "" && strings.Count(tenant, "*") == strings.Count(parts[0], "*")
	name, validName := wildcardExpression(parts[1], vars)
	key, validKey := wildcardExpression(parts[2], vars)
	rule := kernel.Rule{Tenant: tenant}
	topic := kernel.TopicRule{Exchange: kernel.AnyExchange}

	switch action {
	case "configure":
		rule.Configure = name
	case "write":
		rule.Write = name
		topic.Write = key
	case "read":
		rule.Read = name
		topic.Read = key
	default:
		return kernel.Rule{}, false
	}

	if key != ".*" && action != "configure" {
		rule.Topics = []kernel.TopicRule{topic}
	}
	return rule, validTenant && validName && validKey
}

// patternElement matches a wildcard, a variable or literal text.
var patternElement = regexp.MustCompile(`\*+|\{[^{}*]+\}|\{|[^*{]+`)

// wildcardExpression converts a part of a scope to a regular expression.
func wildcardExpression(pattern string, vars variables) (expr string, ok bool) {
	if pattern == "*" {
		return ".*", true
	}

	ok = true
	expr = patternElement.ReplaceAllStringFunc(pattern, func(element string) string {
		if element[0] == '*' {
			return ".*"
		}
		if element[0] == '{' && len(element) > 1 {
			value, known := vars(element[1 : len(element)-1])
			ok = ok && known
			return value
		}
		literal, err := url.PathUnescape(element)
		ok = ok && err == nil
		return regexp.QuoteMeta(literal)
	})
	return "^" + expr + "$", ok
}
