package request

import (
	"context"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/listener"
)

// placeTimeout is how long a request waits for a place, which is one of the http.max_connections connections. The
// places are shared among parties, such as tenants; see listener.Places.
const placeTimeout = 5 * time.Second

// occupyPlace takes a place for the connection of a request whose user has logged in. It reports false if no place
// became free in time. The caller must then refuse the request and close the connection.
func (s *Backend) occupyPlace(r *http.Request, user users.Account) bool {
	ctx, cancel := context.WithTimeout(r.Context(), placeTimeout)
	defer cancel()
	return listener.Occupy(ctx, connOf(r), s.partyOf(r, user)) == nil
}

// partyOf returns the party against whose share of the places a request counts. Publishers count by tenant and not by
// user, because a fleet may have a user for each device, or use an administrator's.
func (s *Backend) partyOf(r *http.Request, user users.Account) listener.Party {
	// The path has not been routed yet. A tenant follows the kind of resource, as in /api/queues/{tenant}.
	var kind, tenant string
	segments := rest.SplitPath(r.URL)
	if len(segments) > 2 && segments[0] == "api" {
		kind, tenant = segments[1], segments[2]
	}

	publishes := kind == "publish" || (kind == "exchanges" && segments[len(segments)-1] == "publish")
	isOperator := user.HasTag(kernel.TagAdministrator) || user.HasTag(kernel.TagMonitoring)
	switch {
	case isOperator && !publishes:
		return listener.Party{Name: user.Name, Operator: true}
	case tenant != "" && s.Topology.MayEnter(user.Identity(tenant)) == nil: // anyone can name a tenant
		return listener.Party{Name: "tenant " + tenant}
	case user.HasTag(kernel.TagManagement) || user.HasTag(kernel.TagPolicymaker):
		return listener.Party{Name: "management"}
	}
	return listener.Party{Name: "refused"}
}

// markAuthenticated exempts the connection of a request whose user is known from the limits for connections that
// have not logged in. It fails if http.max_connections is reached.
func (c *HTTPCaller) markAuthenticated() error {
	if c.occupyPlace(c.HTTP, c.User) {
		return nil
	}

	c.Header().Set("Retry-After", "1")
	c.Header().Set("Connection", "close")
	return rest.Unavailable("Too many HTTP connections (http.max_connections)")
}
