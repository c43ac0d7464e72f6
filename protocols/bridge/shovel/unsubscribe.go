package shovel

import (
	"context"
	"errors"
	"time"
)

// The queue or session of a deleted shovel would fill the disk of the remote broker. The shovel's worker ends that
// subscription, because only the worker knows that it will not subscribe again.

// unsubscribeTimeout is short because a leader change and a shutdown wait for the worker.
const unsubscribeTimeout = 5 * time.Second

// These are the reasons for which a subscription is left in place.
var (
	errStoppedSubscriber = errors.New("the shovel was not running, and may be the restored copy of one that is")
	errNamedSubscriber   = errors.New("another shovel or client may resume a session whose client_id was given")
)

// unsubscribeIfDeleted ends the remote subscription of a shovel that is no longer in the catalog. Its source must be closed.
func (s *Service) unsubscribeIfDeleted(ctx context.Context, spec *Spec) {
	current, ok := s.Get(spec.Tenant, spec.Name)
	exists := ok && current.SubscriberID() == spec.SubscriberID()
	if exists || !spec.Source.CollectsRemotely() {
		return
	}
	if len(spec.clientsOf(&spec.Source)) > 0 {
		s.logLeftSubscription(spec, errNamedSubscriber)
		return
	}

	ctx, cancel := context.WithTimeout(ctx, unsubscribeTimeout)
	defer cancel()

	unsubscribe := func(uri string) (struct{}, error) { return struct{}{}, s.cfg.Remote.Unsubscribe(ctx, spec, uri) }
	if _, err := dial(&spec.Source, unsubscribe); err != nil {
		s.logLeftSubscription(spec, err)
	}
}

func (s *Service) logLeftSubscription(spec *Spec, reason error) {
	s.cfg.Logger.Warn().Err(reason).Str("vhost", spec.Tenant).Str("shovel", spec.Name).
		Str("source", Redact(spec.Source.URIs[0])).Str("subscriber", spec.SubscriberID()).
		Msg("did not unsubscribe a deleted shovel; its remote queue or session collects messages until it expires or is deleted")
}
