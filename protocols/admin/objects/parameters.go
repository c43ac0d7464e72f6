package objects

import (
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Parameters other than shovels configure RabbitMQ plugins that Trivium does not have. Their lists
// are empty, and setting one fails.

func globalParameters(s *request.Backend) []definitions.GlobalParameter {
	return []definitions.GlobalParameter{{Name: "cluster_name", Value: s.ClusterName()}}
}

func listGlobalParameters(c *request.Caller, _ *api.NoParameters) (*rest.Rows[definitions.GlobalParameter], error) {
	return rest.Items(globalParameters(c.Backend), func(p *definitions.GlobalParameter) string { return p.Name }), nil
}
