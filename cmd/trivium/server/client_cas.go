package server

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/control/audit"
	"github.com/trivium-mq/trivium/kernel/control/users/clientca"
	"github.com/trivium-mq/trivium/protocols/listener"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// clientCAs keeps the CAs and revocation lists of clients current, and applies them to the open
// connections.
type clientCAs struct {
	store    *clientca.Store
	verifier *listener.ClientCertificates
	cfg      clientca.Config
	audit    *audit.Log
	log      zerolog.Logger
	closings zerolog.Logger // sampled
	hangup   chan struct{}  // capacity 1

	events          atomic.Pointer[clientevent.Log] // nil until the broker is open
	refused, closed atomic.Uint64
}

// closingLines is the maximum number of closed connections that are logged per minute.
const closingLines = 60

// openClientCAs returns nil if no CA is configured.
func openClientCAs(cfg clientca.Config, auditLog *audit.Log, log zerolog.Logger) (*clientCAs, error) {
	if cfg.Authorities == nil {
		return nil, nil
	}
	store, err := clientca.Open(cfg)
	if err != nil {
		return nil, err
	}
	c := &clientCAs{
		store:    store,
		cfg:      cfg,
		audit:    auditLog,
		log:      log,
		hangup:   make(chan struct{}, 1),
		closings: log.Sample(&zerolog.BurstSampler{Burst: closingLines, Period: time.Minute}),
	}
	c.verifier = listener.NewClientCertificates(store, c.report)
	return c, nil
}

// run watches the files and the connections until ctx is done.
func (c *clientCAs) run(ctx context.Context, tasks *background.Registry) {
	tick := time.NewTicker(certPollInterval)
	defer tick.Stop()

	c.logWarnings()
	overdue := make(map[string]bool) // by path
	for {
		select {
		case <-tick.C:
			if c.store.Changed() {
				c.reload()
			}
		case <-c.hangup:
			c.reload()
		case <-ctx.Done():
			return
		}

		c.verifier.Sweep()
		for _, f := range c.store.Status() {
			late := f.Overdue(time.Now())
			if late && !overdue[f.Path] {
				c.log.Error().Str("file", f.Path).Time("due", f.NextUpdate).
					Msg("a revocation list is overdue; certificates that were revoked since are accepted")
			}
			overdue[f.Path] = late
			tasks.Reporter(ctx, background.File(f.Path)).Report(clientFileTask, staleness(f))
		}
	}
}

var clientFileTask = background.Task{
	Name:   "reload",
	Title:  "A client CA or revocation list is out of date",
	Advice: "Replace the file. Until then, certificates that were revoked recently are accepted.",
}

// staleness returns an error if a file has failed to load or its next update is overdue, and otherwise nil.
func staleness(f clientca.FileStatus) error {
	switch {
	case f.Failed:
		return errors.New("the file is invalid; see the node's log")
	case f.Overdue(time.Now()):
		return fmt.Errorf("a newer revocation list was due on %s UTC", f.NextUpdate.UTC().Format(time.DateTime))
	}
	return nil
}

// requestReload makes run read the files even if they seem unchanged.
func (c *clientCAs) requestReload() {
	wakeup.Signal(c.hangup)
}

func (c *clientCAs) reload() {
	if err := c.store.Reload(); err != nil {
		c.log.Error().Err(err).Msg("failed to reload a client CA or revocation list; keeping its last good content")
	} else {
		c.log.Info().Msg("client CAs and revocation lists reloaded")
	}
	c.logWarnings()
}

func (c *clientCAs) logWarnings() {
	for _, warning := range c.store.Warnings() {
		c.log.Warn().Str("reason", warning).Msg("a client CA grants no identity; its clients need a password")
	}
}

// report counts, audits and records a rejected certificate. The listener logs failed handshakes.
func (c *clientCAs) report(r listener.Rejection) {
	e := audit.Entry{
		Event:  audit.LoginFailed,
		Action: "login",
		Failed: true,
		Reason: r.Err.Error(),
		By:     audit.Actor{User: c.cfg.Name(r.Certificate), Peer: r.Remote, Protocol: kernel.Protocol(r.Protocol)},
		Kind:   "certificate",
		Name:   r.Certificate.Subject.String(),
	}
	if r.Open {
		e.Event = audit.Denial
		e.Action = "connection.close"
		c.closed.Add(1)
		c.closings.Warn().Err(r.Err).Str("subject", e.Name).Stringer("peer", r.Remote).
			Msg("closed a connection whose client certificate is no longer valid")
	} else {
		c.refused.Add(1)
		c.events.Load().AddRefusedCertificate(e.By.Protocol, r.Remote, e.By.User, e.Name, r.Err)
	}
	c.audit.Write(e)
}

var (
	descRejected = describe("tls_client_certificates_rejected_total",
		"Invalid client certificates, by stage: handshake, or established.", "stage")
	descStale = describe("tls_client_file_stale",
		"1 if a client CA or revocation list failed to reload, or the list's next update is overdue.", "file")
	descNextUpdate = describe("tls_crl_next_update_timestamp_seconds", "Time at which the next revocation list is due.", "file")
)

// Describe implements prometheus.Collector.
func (c *clientCAs) Describe(out chan<- *prometheus.Desc) {
	out <- descRejected
	out <- descStale
	out <- descNextUpdate
}

// Collect implements prometheus.Collector.
func (c *clientCAs) Collect(out chan<- prometheus.Metric) {
	out <- prometheus.MustNewConstMetric(descRejected, prometheus.CounterValue, float64(c.refused.Load()), "handshake")
	out <- prometheus.MustNewConstMetric(descRejected, prometheus.CounterValue, float64(c.closed.Load()), "established")
	for _, f := range c.store.Status() {
		stale := 0.0
		if f.Failed || f.Overdue(time.Now()) {
			stale = 1
		}
		out <- prometheus.MustNewConstMetric(descStale, prometheus.GaugeValue, stale, f.Path)
		if !f.NextUpdate.IsZero() {
			out <- prometheus.MustNewConstMetric(descNextUpdate, prometheus.GaugeValue, float64(f.NextUpdate.Unix()), f.Path)
		}
	}
}
