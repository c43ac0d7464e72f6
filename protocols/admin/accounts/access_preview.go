package accounts

import (
	"slices"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/preview"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// PreviewStops checks a change of users, roles or permissions without making it, and returns the objects that it
// would stop. It is the dry run of the operations that have api.ListsStops.
func PreviewStops(c *request.Caller, change func(*request.Caller) error) (*rest.Rows[api.Owned], error) {
	p, trial := preview.New(c.Broker, c.Bridges.Shovels), *c
	trial.Backend = &request.Backend{Config: c.Config, Broker: p.After.Broker, Topology: p.After.Topology}
	if err := change(&trial); err != nil {
		return nil, err
	}

	stops := slices.DeleteFunc(p.Stops(), func(s preview.Stop) bool { return !s.IsNew })
	return rest.List(stops, func(s *preview.Stop) string { return s.Name }, func(s *preview.Stop) api.Owned {
		return api.Owned{VHost: s.Tenant, Kind: s.Kind, Name: s.Name, User: s.User, Stops: true, Effect: s.Effect + ": " + s.Reason}
	}), nil
}
