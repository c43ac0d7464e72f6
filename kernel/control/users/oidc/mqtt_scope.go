package oidc

import (
	"net/url"
	"regexp"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/access"
)

const mqttScopePrefix = "mqtt:"

// placeholder matches an escaped brace or a placeholder in a filter.
var placeholder = regexp.MustCompile(`\{\{|\{[^{}]+\}`)

// parseMQTTScope converts the text after mqttScopePrefix, which has the form effect:access:vhost/filter.
// The last two parts are percent-encoded. Besides the placeholders of a rule, the filter may name
// string claims, each of which must be a single level. A token cannot name kernel.DenyOtherTopics, so each
// such scope implies it.
func (m ClaimMapping) parseMQTTScope(text string, c *claims) (kernel.Rule, bool) {
	effect, text, _ := strings.Cut(text, ":")
	actions, text, _ := strings.Cut(text, ":")
	encodedTenant, encodedFilter, _ := strings.Cut(text, "/")
	tenant, err := url.PathUnescape(encodedTenant)
	// A rule cannot express a literal "*" in a tenant.
	if err != nil || tenant == "" || strings.Count(tenant, "*") != strings.Count(encodedTenant, "*") {
		return kernel.Rule{}, false
	}

	filter, err := url.PathUnescape(encodedFilter)
	ok := err == nil
	filter = placeholder.ReplaceAllStringFunc(filter, func(element string) string {
		switch element {
		case "{{", access.PlaceholderUser, access.PlaceholderClient:
			return element
		}
		value := c.text(element[1 : len(element)-1])
		ok = ok && value != "" && !strings.ContainsAny(value, "/+#") && value[0] != '$'
		return access.QuoteFilter(value)
	})
	rule, err := access.NewMQTTRule(effect, actions, filter)
	return kernel.Rule{Tenant: tenant, MQTT: []kernel.MQTTRule{rule, kernel.DenyOtherTopics}}, ok && err == nil
}
