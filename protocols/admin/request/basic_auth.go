package request

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// basicCredentials returns the user name and the password of HTTP basic authentication. That scheme joins them with a colon
// and has no escape for one in a name (RFC 7617, section 2), but a local user's name may contain colons. So the name is the
// longest part before a colon that names a local user, and otherwise ends at the first colon.
func (c *HTTPCaller) basicCredentials() (name, password string, ok bool) {
	name, password, ok = c.HTTP.BasicAuth()
	if !strings.Contains(password, ":") || c.Broker == nil {
		return name, password, ok
	}

	joined := name + ":" + password
	longest := joined[:min(len(joined), kernel.MaxName+1)]
	for end := strings.LastIndexByte(longest, ':'); end > len(name); end = strings.LastIndexByte(joined[:end], ':') {
		if _, err := c.Broker.User(joined[:end]); err == nil {
			return joined[:end], joined[end+1:], true
		}
	}
	return name, password, true
}
