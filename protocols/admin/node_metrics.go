package admin

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"

	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// tenantLabel marks the series that name a tenant or its objects.
const tenantLabel = "vhost"

// nodeMetrics serves /metrics. The series of tenants are included only for a monitoring user. The operation needs no
// login, so it is outside the memory budget.
func (s *Server) nodeMetrics(c *request.HTTPCaller, _ *api.NoParameters) error {
	page := s.publicMetrics
	if mayMonitor(c) {
		page = s.fullMetrics
	}
	page.ServeHTTP(c.Writer, c.HTTP)
	return nil
}

// metricsHandlers returns two handlers for /metrics: full has all series, and public omits the series of tenants. A
// timeout handler buffers each response, so a client that does not read delays no other client.
func metricsHandlers(g prometheus.Gatherer) (full, public http.Handler) {
	building := make(chan struct{}, maxScrapes)
	handlerFor := func(g prometheus.Gatherer) http.Handler {
		page := promhttp.HandlerFor(g, promhttp.HandlerOpts{})
		return http.TimeoutHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			select {
			case building <- struct{}{}:
				defer func() { <-building }()
				page.ServeHTTP(w, r)
			case <-r.Context().Done():
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		}), rest.ReadTimeout, "timed out collecting metrics\n")
	}
	return handlerFor(g), handlerFor(withoutTenants(g))
}

// mayMonitor reports whether a request has the credentials of a user who may see all tenants. It returns false on a
// node that is not ready, because such a node cannot check credentials but must still be scraped.
func mayMonitor(c *request.HTTPCaller) bool {
	if !c.IsOpen() || c.HTTP.Header.Get("Authorization") == "" || c.Config.Ready() != nil {
		return false
	}

	err := c.Login()
	c.AuditLogin(err)
	return err == nil && c.HasRole(api.RoleMonitoring)
}

// withoutTenants leaves out the metrics that have tenantLabel.
func withoutTenants(g prometheus.Gatherer) prometheus.Gatherer {
	namesTenant := func(m *dto.Metric) bool {
		return slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetName() == tenantLabel })
	}
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool {
			return slices.ContainsFunc(f.Metric, namesTenant)
		}), err
	})
}
