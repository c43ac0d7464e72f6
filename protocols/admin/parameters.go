package admin

import (
	"net/http"

	"github.com/trivium-mq/trivium/kernel/broker/definitions"
)

// Parameters other than shovels configure RabbitMQ plugins that Trivium does not have. Their lists
// are empty, and setting one fails.

// emptyList responds with an empty list.
func emptyList(c *call) error {
	return list(c, []struct{}{}, func(*struct{}) string { return "" }, func(r *struct{}) any { return r })
}

// noSuchObject handles the elements of an empty list.
func noSuchObject(*call) error { return errNotFound }

// unsupported returns a handler that rejects the request as not implemented.
func unsupported(what string) handler {
	return func(*call) error {
		return &apiError{http.StatusBadRequest, "not_implemented", what + " are not supported"}
	}
}

func (s *Server) globalParameters() []definitions.GlobalParameter {
	return []definitions.GlobalParameter{{Name: "cluster_name", Value: s.clusterName()}}
}

// listGlobalParameters is GET /api/global-parameters.
func listGlobalParameters(c *call) error {
	return list(c, c.s.globalParameters(), func(p *definitions.GlobalParameter) string { return p.Name }, func(p *definitions.GlobalParameter) any { return p })
}

// getClusterName is GET /api/cluster-name.
func getClusterName(c *call) error {
	return writeObject(c, struct {
		Name string `json:"name"`
	}{c.s.clusterName()})
}

// featureFlag is an element of GET /api/feature-flags.
type featureFlag struct {
	Name        string `json:"name"`
	Description string `json:"desc"`
	DocURL      string `json:"doc_url"`
	State       string `json:"state"`
	Stability   string `json:"stability"`
	ProvidedBy  string `json:"provided_by"`
}

// listFeatureFlags is GET /api/feature-flags. It lists the RabbitMQ flags whose features
// exist here, because clients such as NServiceBus check them. They cannot be disabled.
func listFeatureFlags(c *call) error {
	var rows []featureFlag
	for _, f := range [][2]string{
		{"quorum_queue", "Support queues of type `quorum`"},
		{"stream_queue", "Support queues of type `stream`"},
		{"user_limits", "Configure connection and channel limits for a user"},
		{"virtual_host_metadata", "Virtual host metadata (description, tags, etc)"},
	} {
		rows = append(rows, featureFlag{Name: f[0], Description: f[1], State: "enabled", Stability: "required", ProvidedBy: "rabbit"})
	}
	return list(c, rows, func(f *featureFlag) string { return f.Name }, func(f *featureFlag) any { return f })
}
