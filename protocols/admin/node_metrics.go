package admin

import (
	"net/http"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
)

// tenantLabel marks the series that name a tenant or its objects.
const tenantLabel = "vhost"

// metrics returns the handler of /metrics. It needs no login, so it is outside the memory budget.
// The timeout handler buffers the page, so a client that does not read it delays no other.
func (s *Server) metrics() http.Handler {
	full := promhttp.HandlerFor(s.cfg.Gatherer, promhttp.HandlerOpts{})
	public := promhttp.HandlerFor(withoutTenants(s.cfg.Gatherer), promhttp.HandlerOpts{})
	building := make(chan struct{}, maxScrapes)
	return http.TimeoutHandler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		page := public
		if s.mayMonitor(w, r) {
			page = full
		}
		select {
		case building <- struct{}{}:
			defer func() { <-building }()
			page.ServeHTTP(w, r)
		case <-r.Context().Done():
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}), readTimeout, "timed out collecting metrics\n")
}

// mayMonitor reports whether a request has the credentials of a user who may see all tenants. A node
// that is not ready cannot tell, and must still be scraped.
func (s *Server) mayMonitor(w http.ResponseWriter, r *http.Request) bool {
	select {
	case <-s.opened:
	default:
		return false
	}
	if r.Header.Get("Authorization") == "" || s.cfg.Ready() != nil {
		return false
	}
	c := &call{s: s, w: w, r: r}
	err := c.login()
	c.auditLogin(err)
	return err == nil && c.hasRole(roleMonitoring)
}

// withoutTenants leaves out the metrics that have tenantLabel.
func withoutTenants(g prometheus.Gatherer) prometheus.Gatherer {
	namesTenant := func(m *dto.Metric) bool {
		return slices.ContainsFunc(m.Label, func(l *dto.LabelPair) bool { return l.GetName() == tenantLabel })
	}
	return prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
		families, err := g.Gather()
		return slices.DeleteFunc(families, func(f *dto.MetricFamily) bool { return slices.ContainsFunc(f.Metric, namesTenant) }), err
	})
}
