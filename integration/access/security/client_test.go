// Package security tests the default exposure of the real binary, its defences against
// web pages, and its audit log.
package security

import (
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const fullPermissions = `{"configure":".*","write":".*","read":".*"}`

// client returns a client that opens a connection for each request, and declares no content type.
func client(addr, user, password string) harness.API {
	return harness.API{URL: "http://" + addr}.As(user, password).With("Connection", "close").With("Content-Type", "")
}

func guest(at harness.Addresses) harness.API { return client(at.HTTP, "guest", "guest") }

// addUser creates a user with one tag and full permissions in a tenant.
func addUser(t *testing.T, c harness.API, name, tag, tenant string) harness.API {
	t.Helper()
	user := c.As(name, "secret-"+name)
	c.Expect(t, 201, "PUT", "users/"+name, `{"password":"`+user.Password+`","tags":"`+tag+`"}`)
	c.Expect(t, 201, "PUT", "permissions/"+tenant+"/"+name, fullPermissions)
	return user
}

// expectLog waits for a log line that contains all parts.
func expectLog(t *testing.T, output func() string, parts ...string) {
	t.Helper()
	wait.For(t, "a log line with "+strings.Join(parts, ", "), func() bool {
		for line := range strings.Lines(output()) {
			if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) }) {
				return true
			}
		}
		return false
	})
}
