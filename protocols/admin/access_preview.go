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

// previewable adds the parameter dry_run to a handler that changes users, roles or permissions. With it, the change
// is checked but not made, and the response lists the objects that it would stop. The handler must make its changes
// only through the users.Manager.
func previewable(change handler) handler {
	return func(c *call) error {
		dryRun, err := isDryRun(c.r)
		if err != nil {
			return err
		}
		if !dryRun {
			return change(c)
		}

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
}

// discardedResponse drops the status that a previewed handler answers with.
type discardedResponse struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (discardedResponse) WriteHeader(int) {}

// Unwrap supports http.ResponseController.
func (d discardedResponse) Unwrap() http.ResponseWriter { return d.ResponseWriter }
