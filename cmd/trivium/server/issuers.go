package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel/control/users/filestamp"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// startIssuers starts to fetch the keys of the configured issuers of tokens, without waiting for them.
// It returns their authenticators.
func (n *process) startIssuers() ([]auth.Link, error) {
	var links []auth.Link
	for _, section := range n.config.Issuers() {
		stamp := filestamp.Of(section.KeysFile)
		cfg, err := section.Load()
		if err != nil {
			return nil, err
		}
		cfg.Log = n.log
		issuer := oidc.NewIssuer(cfg)
		n.issuers = append(n.issuers, issuer)
		n.wg.Go(func() { issuer.Run(n.ctx) })
		if section.KeysFile != "" {
			r := &keysReloader{issuer: issuer, path: section.KeysFile, stamp: stamp, log: n.log, hangup: make(chan struct{}, 1)}
			n.keyFiles = append(n.keyFiles, r)
			n.wg.Go(func() { r.run(n.ctx) })
		}
		links = append(links, auth.Link{
			Name: cfg.Name, Authenticator: issuer, Signed: true,
			Allow: auth.Allowed{Tenants: section.Tenants, Roles: section.Roles, Tags: section.Tags},
		})
	}
	return links, nil
}

// issuerMetrics returns the metrics of the issuers.
func (n *process) issuerMetrics() (metrics []prometheus.Collector) {
	for _, issuer := range n.issuers {
		metrics = append(metrics, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "trivium_oidc_fetch_failures_total", Help: "Failed attempts to fetch the keys of an issuer of tokens.",
			ConstLabels: prometheus.Labels{"authenticator": issuer.Name()},
		}, func() float64 { return float64(issuer.FetchFailures()) }))
	}
	return metrics
}
