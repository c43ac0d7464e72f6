package objects

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Parameters other than shovels configure RabbitMQ plugins that Trivium does not have. Their lists
// are empty, and setting one fails.

func globalParameters(s *request.Backend) []api.GlobalParameter {
	return []api.GlobalParameter{{Name: "cluster_name", Value: s.ClusterName()}}
}

func listGlobalParameters(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.GlobalParameter], error) {
	return rest.Items(globalParameters(c.Backend), func(p *api.GlobalParameter) string { return p.Name }), nil
}
