package accounts

import (
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// PreviewStops checks a change of users, roles or permissions without making it, and returns the objects that it
// would stop. It is the dry run of the operations that have api.ListsStops.
func PreviewStops(c *request.Caller, change func(*request.Caller) error) (*rest.Rows[api.Owned], error) {
	after, err := c.Broker.Preview(c.Ctx, func(ctx context.Context) error {
		trial := *c
		trial.Ctx = ctx
		return change(&trial)
	})
	if err != nil {
		return nil, err
	}

	stops := append(c.Broker.Topology.Stops(after), c.Bridges.Shovels.Stops(after)...)
	slices.SortFunc(stops, func(a, b topology.Stop) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	return rest.List(stops, func(s *topology.Stop) string { return s.Name }, func(s *topology.Stop) api.Owned {
		return api.Owned{VHost: s.Tenant, Kind: s.Kind, Name: s.Name, User: s.User, Stops: true, Effect: s.Effect}
	}), nil
}
