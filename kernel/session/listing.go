package session

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
)

// Status is a session in listings.
type Status struct {
	ClientID, Owner string
	Connection      kernel.ConnectionID // 0 while the client is offline
	Durable         bool
	Expiry          time.Duration
	ExpiresAt       time.Time            // zero while connected, or if it never expires
	Subscriptions   []SubscriptionStatus // by filter
}

// SubscriptionStatus is a subscription in listings.
type SubscriptionStatus struct {
	kernel.Subscription
	// Group is the share group that stores its messages. It is nil if they are delivered from
	// memory.
	Group *kernel.ShareGroupAddress
}

// Refs lists a tenant's sessions by client ID. The caller filters by permission.
func (s *Service) Refs(ctx context.Context, tenant string) ([]*sessionpb.Ref, error) {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return nil, nil
	}
	res, err := s.manager(t).List(ctx, &sessionpb.Query{Tenant: []byte(tenant)})
	return res.GetSessions(), err
}

// Describe returns those of the named sessions that exist, in the given order.
func (s *Service) Describe(ctx context.Context, tenant string, clientIDs []string) (list []Status, err error) {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return nil, nil
	}
	q := &sessionpb.Query{Tenant: []byte(tenant)}
	for _, id := range clientIDs {
		q.ClientIds = append(q.ClientIds, []byte(id))
	}
	res, err := s.manager(t).Describe(ctx, q)
	for _, e := range res.GetSessions() {
		r, n := e.Session, name{tenant, string(e.ClientId)}
		status := Status{
			ClientID: n.clientID, Owner: string(r.Owner), Connection: kernel.ConnectionID(r.Attachment.GetConnection()),
			Durable: r.Durable, Expiry: time.Duration(r.Expiry),
		}
		if r.ExpiresAt != 0 {
			status.ExpiresAt = time.UnixMilli(r.ExpiresAt)
		}
		for _, sub := range e.Subscriptions {
			entry := SubscriptionStatus{Subscription: sub.Kernel()}
			if _, ok := t.Group(n.address(sub)); ok && sub.Grouped {
				entry.Group = new(n.address(sub))
			}
			status.Subscriptions = append(status.Subscriptions, entry)
		}
		slices.SortFunc(status.Subscriptions, func(a, b SubscriptionStatus) int { return cmp.Compare(a.Filter, b.Filter) })
		list = append(list, status)
	}
	return list, err
}

// listed reports whether a session appears in listings: it exists and is not about to be removed.
func (r *record) listed() bool {
	tenantDeleted, ownerDeleted := r.deleted()
	return r.exists() && !tenantDeleted && !ownerDeleted
}

// List implements sessionpb.ManagerServer. Like Describe, it does not wait for locked sessions.
func (m *manager) List(ctx context.Context, q *sessionpb.Query) (*sessionpb.ListResponse, error) {
	if err := await(ctx, m.ready); err != nil {
		return nil, err
	}
	res := &sessionpb.ListResponse{}
	return res, m.store.Iterate(name{tenant: string(q.Tenant)}.key(), func(key, value []byte) error {
		r := record{m: m, name: parseKey(key), Session: &sessionpb.Session{}}
		if decode(key, value, r.Session) == nil && r.listed() { // the scan logs corrupt records
			res.Sessions = append(res.Sessions, &sessionpb.Ref{ClientId: []byte(r.clientID), Owner: r.Owner})
		}
		return ctx.Err()
	})
}

// Describe implements sessionpb.ManagerServer.
func (m *manager) Describe(ctx context.Context, q *sessionpb.Query) (*sessionpb.DescribeResponse, error) {
	if err := await(ctx, m.ready); err != nil {
		return nil, err
	}
	res := &sessionpb.DescribeResponse{}
	for _, id := range q.ClientIds {
		r := record{m: m, name: name{string(q.Tenant), string(id)}, entry: &entry{}}
		if err := r.read(); err != nil {
			return nil, err
		}
		if !r.listed() {
			continue
		}
		subs, err := r.subscriptions()
		if err != nil {
			return nil, err
		}
		r.Will = nil
		r.Outbox = nil
		r.ResumeState = nil
		res.Sessions = append(res.Sessions, &sessionpb.DescribeResponse_Entry{ClientId: id, Session: r.Session, Subscriptions: subs})
	}
	return res, nil
}
