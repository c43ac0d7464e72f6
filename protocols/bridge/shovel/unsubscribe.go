package shovel

import (
	"context"
	"errors"
	"time"
)

// The queue of a deleted shovel would fill the disk of the remote broker. The shovel's worker unbinds it, because only
// the worker knows that it will not bind again. An MQTT session stays, within the broker's limits for offline sessions.

// unsubscribeTimeout is short because a leader change and a shutdown wait for the worker.
const unsubscribeTimeout = 5 * time.Second

// These are the reasons for which a subscription is left in place.
var (
	errStoppedSubscriber = errors.New("the shovel was not running, and may be the restored copy of one that is")
	errUnknownBacklog    = errors.New("the MQTT session may have a backlog, which unsubscribing can discard")
)

// unsubscribeIfDeleted ends the remote subscription of a shovel that is no longer in the catalog. Its source must be closed.
func (s *Service) unsubscribeIfDeleted(ctx context.Context, spec *Spec) {
	current, ok := s.Get(spec.Tenant, spec.Name)
	exists := ok && current.SubscriberID() == spec.SubscriberID()
	if exists || !spec.Source.CollectsRemotely() {
		return
	}
	if spec.Source.Protocol == MQTT {
		s.logLeftSubscription(spec, errUnknownBacklog)
		return
	}
	if err := checkOwner(s.cfg.View.Directory(), spec); err != nil {
		s.logLeftSubscription(spec, err)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, unsubscribeTimeout)
	defer cancel()

	unbind := func(uri string) (struct{}, error) { return struct{}{}, s.cfg.Remote.Unbind(ctx, spec, uri) }
	if _, err := dial(&spec.Source, unbind); err != nil {
		s.logLeftSubscription(spec, err)
	}
}

func (s *Service) logLeftSubscription(spec *Spec, reason error) {
	s.cfg.Logger.Warn().Err(reason).Str("vhost", spec.Tenant).Str("shovel", spec.Name).
		Str("source", Redact(spec.Source.URIs[0])).Str("subscriber", spec.SubscriberID()).
		Msg("did not unsubscribe a deleted shovel; its remote queue or session collects messages until it expires or is deleted")
}
