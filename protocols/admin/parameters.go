package admin

import (
	"net/http"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// Parameters other than shovels configure RabbitMQ plugins that Trivium does not have. Their lists
// are empty, and setting one fails.

// emptyList responds with an empty list.
func emptyList[Request any](*caller, *Request) (*rest.Rows[struct{}], error) {
	return rest.Items(nil, func(*struct{}) string { return "" }), nil
}

// noSuchObject responds with 404. It handles requests for an element of a list that is always empty.
func noSuchObject[Request any](*caller, *Request) (api.NoContent, error) {
	return api.NoContent{}, rest.ErrNotFound
}

// unsupported returns a handler that rejects the request as not implemented.
func unsupported[Request any](what string) handler[Request, api.NoContent] {
	return func(*caller, *Request) (api.NoContent, error) {
		return api.NoContent{}, rest.NewError(http.StatusBadRequest, "not_implemented", what+" are not supported")
	}
}

func (s *Server) globalParameters() []definitions.GlobalParameter {
	return []definitions.GlobalParameter{{Name: "cluster_name", Value: s.clusterName()}}
}

func listGlobalParameters(c *caller, _ *api.NoParameters) (*rest.Rows[definitions.GlobalParameter], error) {
	return rest.Items(c.s.globalParameters(), func(p *definitions.GlobalParameter) string { return p.Name }), nil
}

func getClusterName(c *caller, _ *api.NoParameters) (*api.ClusterName, error) {
	return &api.ClusterName{Name: c.s.clusterName()}, nil
}

// listFeatureFlags lists the RabbitMQ flags whose features
// exist here, because clients such as NServiceBus check them. They cannot be disabled.
func listFeatureFlags(c *caller, _ *api.NoParameters) (*rest.Rows[api.FeatureFlag], error) {
	var rows []api.FeatureFlag
	for _, f := range [][2]string{
		{"quorum_queue", "Support queues of type `quorum`"},
		{"stream_queue", "Support queues of type `stream`"},
		{"user_limits", "Configure connection and channel limits for a user"},
		{"virtual_host_metadata", "Virtual host metadata (description, tags, etc)"},
	} {
		rows = append(rows, api.FeatureFlag{
			Name:        f[0],
			Description: f[1],
			State:       "enabled",
			Stability:   "required",
			ProvidedBy:  "rabbit",
		})
	}
	return rest.Items(rows, func(f *api.FeatureFlag) string { return f.Name }), nil
}
