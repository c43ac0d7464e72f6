package admin

import "net/http"

// Parameters configure RabbitMQ plugins, which Trivium does not have. The lists are empty,
// and setting a parameter fails.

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

// globalParameter is an element of GET /api/global-parameters.
type globalParameter struct {
	Name  string `json:"name"`
	Value any    `json:"value"`
}

func (s *Server) globalParameters() []globalParameter {
	return []globalParameter{{"cluster_name", s.clusterName(s.id())}}
}

// listGlobalParameters is GET /api/global-parameters.
func listGlobalParameters(c *call) error {
	return list(c, c.s.globalParameters(), func(p *globalParameter) string { return p.Name }, func(p *globalParameter) any { return p })
}

// getClusterName is GET /api/cluster-name.
func getClusterName(c *call) error {
	return writeObject(c, struct {
		Name string `json:"name"`
	}{c.s.clusterName(c.s.id())})
}
