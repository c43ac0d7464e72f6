package server

import (
	"errors"

	"github.com/trivium-mq/trivium/cmd/trivium/config"
	"github.com/trivium-mq/trivium/kernel/node/loglevel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// reloadFiles reopens the audit file and reloads the TLS certificates, revocation lists and keys of issuers.
func (p *process) reloadFiles() {
	p.audit.reopen()
	if p.clientCAs != nil {
		p.clientCAs.requestReload()
	}
	for _, r := range p.keyFiles {
		wakeup.Signal(r.hangup)
	}
	if p.binder.certificates != nil {
		p.certReloader().reload()
	}
}

// reloadSettings reads the configuration again and applies log.level. It logs the other settings that
// differ from those with which the node runs.
func (p *process) reloadSettings(running *config.Loaded) {
	loaded, err := running.Reload()
	if problems, ok := errors.AsType[config.Problems](err); ok {
		err = problems.Fatal()
	}
	if err == nil {
		err = loglevel.Set(p.log, loaded.Config.Log.Level)
	}
	if err != nil {
		p.log.Error().Err(err).Msg("failed to reload the configuration; the log level is unchanged, and a restart would fail")
		return
	}

	var pending []string
	for _, name := range running.Differences(loaded) {
		if name != "log.level" {
			pending = append(pending, name)
		}
	}
	if len(pending) > 0 {
		p.log.Warn().Strs("settings", pending).Msg("reloaded the configuration; these changes need a restart")
		return
	}
	p.log.Info().Msg("reloaded the configuration")
}
