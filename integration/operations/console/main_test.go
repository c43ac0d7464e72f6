// Package console tests the web console and the part of the HTTP API that exists for it.
package console

import (
	"encoding/json"
	"net/http"
	"os"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var shared harness.Addresses

func TestMain(m *testing.M) { os.Exit(harness.Shared(m, &shared)) }

// basic returns a client that uses one name for all nodes, as behind a load balancer.
func basic(addr, user, password string) harness.API {
	return harness.API{URL: "http://" + addr}.As(user, password).With("Host", "localhost").With("Content-Type", "")
}

func guest() harness.API { return basic(shared.HTTP, "guest", "guest") }

// addUser creates a management user in the default virtual host who may use the names
// that match pattern.
func addUser(t *testing.T, pattern string) (c harness.API, name string) {
	t.Helper()
	name = harness.Name("user")
	guest().Expect(t, http.StatusCreated, "PUT", "users/"+name, `{"password":"secret","tags":"management"}`)
	permissions, err := json.Marshal(map[string]string{"configure": pattern, "write": pattern, "read": pattern})
	harness.Must(t, err)
	guest().Expect(t, http.StatusCreated, "PUT", "permissions/%2F/"+name, string(permissions))
	return basic(shared.HTTP, name, "secret"), name
}
