package session

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// The index of an inbox has no client IDs, so a search for subscribers reads stored subscriptions.
// These limit its cost.
const (
	maxScannedSubscriptions = 50_000
	maxReadSessions         = 2000
	maxGuessedLevels        = 16
)

// subscriberSearch is one call of listing.Subscribers.
type subscriberSearch struct {
	m       *manager
	req     *sessionpb.SubscribersRequest
	names   []kernel.InboxName
	found   sessionpb.SubscriberList
	seen    map[[2]string]bool // matching subscriptions, by client ID and filter
	scanned int
}

// Subscribers implements sessionpb.ListingServer.
func (l listing) Subscribers(ctx context.Context, req *sessionpb.SubscribersRequest) (*sessionpb.SubscriberList, error) {
	if err := await(ctx, l.m.ready); err != nil {
		return nil, err
	}

	s := &subscriberSearch{m: l.m, req: req, names: req.KernelNames(), seen: map[[2]string]bool{}}
	if has, err := l.m.inboxes.HasSubscribers(ctx, string(req.Tenant), s.names); !has {
		return &s.found, err
	}

	// A device's topics usually contain its client ID, which finds it in a fleet of any size.
	if len(req.ClientId) == 0 {
		levels := strings.SplitN(s.names[0].Name, "/", maxGuessedLevels)
		for _, level := range slices.DeleteFunc(levels, func(level string) bool { return level == "" }) {
			if err := s.scan(ctx, level); err != nil {
				return nil, err
			}
		}
	}
	return &s.found, s.scan(ctx, string(req.ClientId))
}

// scan examines the subscriptions of a session, or of all if clientID is empty.
func (s *subscriberSearch) scan(ctx context.Context, clientID string) error {
	var matches []*sessionpb.Subscriber
	err := s.m.inboxes.ScanSubscriptions(inbox.Name{
		Tenant:   string(s.req.Tenant),
		ClientID: clientID,
	}, func(id string, sub inbox.Subscription) bool {
		s.scanned++
		if s.scanned > maxScannedSubscriptions || len(s.seen) == maxReadSessions {
			s.found.Incomplete = true
			return false
		}
		if key := [2]string{id, sub.Filter}; s.matches(sub) && !s.seen[key] {
			s.seen[key] = true
			matches = append(matches, &sessionpb.Subscriber{
				ClientId: []byte(id),
				Filter:   []byte(sub.Filter),
				Qos:      uint32(sub.QoS),
				Stored:   true,
			})
		}
		return true
	})
	if err != nil {
		return err
	}

	// The session records are read after the scan, and only for the subscriptions that match.
	for _, sub := range matches {
		r := record{m: s.m, name: name{string(s.req.Tenant), string(sub.ClientId)}, entry: &entry{}}
		if err := r.read(); err != nil {
			return err
		}

		sub.User = r.Owner
		sub.Connected = r.Attachment.GetConnection() != 0
		if s.req.Offset != nil {
			state, err := s.m.inboxes.RecordState(ctx, r.inbox(), string(sub.Filter), *s.req.Offset)
			if err != nil {
				return err
			}
			if state == "" {
				continue
			}
			sub.State = string(state)
		}

		if r.listed() && !s.found.Add(s.req, sub) {
			break
		}
	}
	return nil
}

func (s *subscriberSearch) matches(sub inbox.Subscription) bool {
	if !kernel.HasWildcard(sub.Filter) {
		return slices.ContainsFunc(s.names, func(n kernel.InboxName) bool {
			return n.Name == sub.Filter && (!n.Plain || sub.Linked)
		})
	}
	match := Matcher(cmp.Or(sub.Scope, sub.Filter))
	return slices.ContainsFunc(s.names, func(n kernel.InboxName) bool { return !n.Plain && match(n.Name) })
}
