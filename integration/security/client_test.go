// Package security tests the default exposure of the real binary, its defences against
// web pages, and its audit log.
package security

import (
	"cmp"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/harness"
)

const fullPermissions = `{"configure":".*","write":".*","read":".*"}`

// client calls the HTTP API as one user.
type client struct{ addr, user, password string }

func guest(at harness.Addresses) client { return client{at.HTTP, "guest", "guest"} }

// expect sends a request, checks its status and returns the response body. header holds
// names and values in turn.
func (c client) expect(t *testing.T, status int, method, path, body string, header ...string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+c.addr+"/api/"+path, strings.NewReader(body))
	harness.Must(t, err)
	req.SetBasicAuth(c.user, c.password)
	for pair := range slices.Chunk(header, 2) {
		req.Header.Set(pair[0], pair[1])
	}
	req.Host, req.Close = cmp.Or(req.Header.Get("Host"), req.Host), true
	resp, err := http.DefaultClient.Do(req)
	harness.Must(t, err)
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	harness.Must(t, err)
	if resp.StatusCode != status {
		t.Fatalf("%s %s as %s with headers %q: got %d %s, want %d", method, path, c.user, header, resp.StatusCode, answer, status)
	}
	return string(answer)
}

// addUser creates a user with one tag and full permissions in a tenant.
func (c client) addUser(t *testing.T, name, tag, tenant string) client {
	t.Helper()
	user := client{c.addr, name, "secret-" + name}
	c.expect(t, 201, "PUT", "users/"+name, `{"password":"`+user.password+`","tags":"`+tag+`"}`)
	c.expect(t, 201, "PUT", "permissions/"+tenant+"/"+name, fullPermissions)
	return user
}

// expectLog waits for a log line that contains all parts.
func expectLog(t *testing.T, output func() string, parts ...string) {
	t.Helper()
	harness.Wait(t, harness.Timeout, "a log line with "+strings.Join(parts, ", "), func() bool {
		for line := range strings.Lines(output()) {
			if !slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(line, p) }) {
				return true
			}
		}
		return false
	})
}
