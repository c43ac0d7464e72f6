package server

import (
	"context"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/control/users/filestamp"
	"github.com/trivium-mq/trivium/kernel/control/users/oidc"
	"github.com/trivium-mq/trivium/storage/background"
)

// keysReloader reloads the static keys of an issuer when their file changes, and on request.
type keysReloader struct {
	issuer *oidc.Issuer
	path   string
	stamp  filestamp.Stamp // the file's stamp, taken just before the last read
	log    zerolog.Logger
	tasks  *background.Reporter
	hangup chan struct{} // capacity 1
}

// run watches the file until ctx is done.
func (r *keysReloader) run(ctx context.Context) {
	tick := time.NewTicker(certPollInterval)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
			if filestamp.Of(r.path) != r.stamp {
				r.reload()
			}
		case <-r.hangup:
			r.reload()
		case <-ctx.Done():
			return
		}
	}
}

func (r *keysReloader) reload() {
	r.stamp = filestamp.Of(r.path)
	keys, err := oidc.ReadKeys(r.path)
	r.tasks.Report(reloadTask, err)
	if err != nil {
		r.log.Error().Err(err).Str("file", r.path).Msg("failed to reload the keys of an issuer; keeping the current ones")
		return
	}
	r.issuer.SetKeys(keys)
	r.log.Info().Str("file", r.path).Int("keys", len(keys)).Msg("keys of an issuer reloaded")
}
