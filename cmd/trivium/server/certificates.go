package server

import (
	"context"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/storage/background"
)

// certPollInterval is how often the certificate files are checked for changes.
const certPollInterval = 2 * time.Second

// certReloader reloads the TLS certificates when their files change, and on request.
type certReloader struct {
	certificates *listener.Certificates
	log          zerolog.Logger
	tasks        *background.Reporter
}

// reloadTask is the background task of reloading a changed file of certificates or keys. Its failures appear in
// `trivium status`.
var reloadTask = background.Task{
	Name:   "reload",
	Title:  "A file of certificates or keys cannot be loaded",
	Advice: "Correct the file. The node uses its previous content until then, and may not start with this one.",
}

// run watches the files until ctx is done.
func (r certReloader) run(ctx context.Context) {
	r.warnIfExpired()
	tick := time.NewTicker(certPollInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if changed, err := r.certificates.ReloadChanged(); changed {
				r.logResult(err)
			}
		case <-ctx.Done():
			return
		}
	}
}

// reload reloads the certificates even if the files are unchanged.
func (r certReloader) reload() { r.logResult(r.certificates.Reload()) }

func (r certReloader) logResult(err error) {
	r.tasks.Report(reloadTask, err)
	if err != nil {
		r.log.Error().Err(err).Msg("failed to reload the TLS certificate; keeping the current one")
		return
	}
	r.log.Info().Time("expires", r.certificates.Expiry()).Msg("TLS certificate replaced")
	r.warnIfExpired()
}

func (r certReloader) warnIfExpired() {
	if until := r.certificates.Expiry(); time.Now().After(until) {
		r.log.Error().Time("expires", until).Msg("the TLS certificate has expired")
	}
}

// tlsListeners describes the certificates in use for the management API. The broker must be open.
func (p *process) tlsListeners() (list []request.TLSListener) {
	for _, b := range p.bound {
		if !b.TLS {
			continue
		}

		l := request.TLSListener{
			Protocol: b.Name,
			Address:  b.l.Addr().String(),
			CertFile: p.config.TLS.Cert,
			Chain:    p.binder.certificates.Chain(),
		}
		if b.ClientAuth != listener.ClientAuthOff && p.clientCAs != nil {
			var files []string
			for _, a := range p.clientCAs.cfg.Authorities {
				files = append(files, a.File)
			}
			l.CAFile = strings.Join(files, ",")
			l.CAs = p.clientCAs.store.Certificates()
		}
		list = append(list, l)
	}

	if files, cluster := p.config.Cluster.Certificates(), p.broker.Node.Cluster; files != nil && cluster != nil {
		l := request.TLSListener{
			Protocol: "clustering",
			Address:  string(p.config.Cluster.Listen),
			CertFile: files.Cert,
			CAFile:   files.CA,
		}
		l.Chain, l.CAs = cluster.Certificates()
		list = append(list, l)
	}
	return list
}
