package admin

import (
	"net/http"
	"strings"

	"github.com/trivium-mq/trivium/protocols/admin/accounts"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/cluster"
	"github.com/trivium-mq/trivium/protocols/admin/console"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// newRouter returns the handler of all paths.
func (s *Server) newRouter() *rest.Router[*request.Caller] {
	files := http.NewServeMux()
	console.Register(files)

	// Clients such as the Nagios checks of RabbitMQ send credentials only to the realm that they expect.
	realm := "Trivium"
	if s.backend.Config.Product == "RabbitMQ" {
		realm = "RabbitMQ Management"
	}

	r := rest.NewRouter(rest.Config[*request.Caller]{
		NewCaller: s.backend.NewCaller,
		Authorize: request.Authorize,
		Prepare:   request.PrepareConditional,
		Preview:   accounts.PreviewStops,
		Failed:    (*request.Caller).RecordFailure,
		Remote:    request.RemoteOf,
		Fallback:  orNotFound(files),
		Memory:    s.backend.Config.Memory,
		Realm:     realm,
		Audit:     s.backend.Config.Audit,
		Log:       s.backend.Config.Log,
	})
	request.HandleRaw(r, api.GetMetrics, s.nodeMetrics)
	request.AddOperations(r)
	cluster.AddOperations(r)
	accounts.AddOperations(r)
	objects.AddOperations(r)
	r.MustBeComplete()
	return r
}

// orNotFound serves the paths of mux, and answers all other paths with a 404 in the API's JSON format.
func orNotFound(mux *http.ServeMux) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, pattern := mux.Handler(r); pattern == "" || strings.HasPrefix(r.URL.Path, "/api/") {
			rest.WriteError(w, rest.ErrNotFound)
			return
		}
		mux.ServeHTTP(w, r)
	})
}
