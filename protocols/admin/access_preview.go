package admin

import (
	"cmp"
	"context"
	"net/http"
	"slices"

	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// isDryRun reports whether a request has the parameter dry_run=true. It refuses any value but true and false,
// because a misread one would make the change.
func isDryRun(r *http.Request) (bool, error) {
	query := r.URL.Query()
	value := query.Get("dry_run")
	if query.Has("dry_run") && value != "true" && value != "false" {
		return false, badRequest("dry_run must be true or false")
	}
	return value == "true", nil
}

// route is a method and the path of a resource.
type route struct{ method, path string }

// accessChanges are the routes that previewStops can try. Their handlers must make changes only through the
// users.Manager.
var accessChanges = map[route]bool{
	{onPost, "users/bulk-delete"}:                              true,
	{onPut, "users/{user}"}:                                    true,
	{onDelete, "users/{user}"}:                                 true,
	{onPut, "roles/{name}"}:                                    true,
	{onDelete, "roles/{name}"}:                                 true,
	{onPut, "identities/{user}/revocation"}:                    true,
	{onPut, "permissions/{tenant}/{user}"}:                     true,
	{onDelete, "permissions/{tenant}/{user}"}:                  true,
	{onPut, "rules/{tenant}/{user}"}:                           true,
	{onPost, "rules/{tenant}/{user}"}:                          true,
	{onDelete, "rules/{tenant}/{user}"}:                        true,
	{onPut, "topic-permissions/{tenant}/{user}"}:               true,
	{onDelete, "topic-permissions/{tenant}/{user}"}:            true,
	{onDelete, "topic-permissions/{tenant}/{user}/{exchange}"}: true,
}

// ownPreviews are the paths whose handlers read the parameter dry_run themselves.
var ownPreviews = map[string]bool{"definitions": true, "definitions/{vhost}": true}

// changeOrPreview runs the handler of a request that may change something. With dry_run=true it changes nothing:
// a route answers with its preview, or refuses the request if it has none.
func (c *call) changeOrPreview(r route, change handler) error {
	if ownPreviews[r.path] {
		return change(c)
	}

	dryRun, err := isDryRun(c.r)
	switch {
	case err != nil:
		return err
	case !dryRun:
		return change(c)
	case accessChanges[r]:
		return c.previewStops(change)
	}
	return badRequest("this request does not take the query parameter dry_run; nothing was changed")
}

// previewStops checks a change of users, roles or permissions without making it, and responds with the objects that
// it would stop.
func (c *call) previewStops(change handler) error {
	after, err := c.s.broker.Preview(c.r.Context(), func(ctx context.Context) error {
		trial := *c
		trial.w, trial.r = discardedResponse{c.w}, c.r.WithContext(ctx)
		defer func() { c.memory = trial.memory }()

		return change(&trial)
	})
	auditOf(c.r).add(fields{"dry_run": true})
	if err != nil {
		return err
	}

	stops := append(c.s.broker.Topology.Stops(after), c.s.broker.Shovels.Stops(after)...)
	slices.SortFunc(stops, func(a, b topology.Stop) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return list(c, stops, func(s *topology.Stop) string { return s.Name }, func(s *topology.Stop) any {
		return ownedInfo{VHost: s.Tenant, Kind: s.Kind, Name: s.Name, User: s.User, Stops: true, Effect: s.Effect}
	})
}

// discardedResponse drops the status that a previewed handler answers with.
type discardedResponse struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (discardedResponse) WriteHeader(int) {}

// Unwrap supports http.ResponseController.
func (d discardedResponse) Unwrap() http.ResponseWriter { return d.ResponseWriter }
