package server

import (
	"net/url"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel/control/users/filestamp"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
	"github.com/trivium-mq/trivium/storage/background"
)

// openIssuers returns the authenticators of the configured issuers of tokens. runIssuers must follow.
func (p *process) openIssuers() ([]auth.Link, error) {
	var links []auth.Link
	for _, section := range p.config.Issuers() {
		stamp := filestamp.Of(section.KeysFile)
		cfg, err := section.Load()
		if err != nil {
			return nil, err
		}

		cfg.Log = p.log
		cfg.Tasks = &p.tasks
		cfg.SavedKeys = filepath.Join(p.dataDir, "issuer-"+url.PathEscape(cfg.Name)+".json")
		issuer := oidc.NewIssuer(cfg)
		p.issuers = append(p.issuers, issuer)
		if section.KeysFile != "" {
			r := &keysReloader{issuer: issuer, path: section.KeysFile, stamp: stamp, log: p.log, hangup: make(chan struct{}, 1)}
			r.tasks = p.tasks.Reporter(p.ctx, background.File(r.path))
			p.keyFiles = append(p.keyFiles, r)
			p.wg.Go(func() { r.run(p.ctx) })
		}

		links = append(links, auth.Link{
			Name:          cfg.Name,
			Authenticator: issuer,
			Signed:        true,
			Allow:         auth.Allowed{Tenants: section.Tenants, Roles: section.Roles, Tags: section.Tags},
		})
	}
	return links, nil
}

// runIssuers starts fetching the keys of the issuers in the background. The process must already hold the lock on the
// data directory, because the keys are saved there.
func (p *process) runIssuers() {
	for _, issuer := range p.issuers {
		p.wg.Go(func() { issuer.Run(p.ctx) })
	}
}

// issuerMetrics returns the metrics of the issuers.
func (p *process) issuerMetrics() (metrics []prometheus.Collector) {
	for _, issuer := range p.issuers {
		metrics = append(metrics, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name:        "trivium_oidc_fetch_failures_total",
			Help:        "Failed attempts to fetch the keys of an issuer of tokens.",
			ConstLabels: prometheus.Labels{"authenticator": issuer.Name()},
		}, func() float64 { return float64(issuer.FetchFailures()) }))
	}
	return metrics
}
