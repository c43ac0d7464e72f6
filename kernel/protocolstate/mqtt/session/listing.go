package session

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
	"github.com/trivium-mq/trivium/storage/kv"
)

const (
	// maxScanBytes limits the client IDs in the response to one scan.
	maxScanBytes = 1 << 20
	// backlogWait limits how long the description of several sessions waits for their message counts.
	backlogWait = 100 * time.Millisecond
	// singleBacklogWait is backlogWait for a single session.
	singleBacklogWait = time.Second
)

// listing answers operators' queries about a manager's sessions. It implements
// sessionpb.ListingServer.
type listing struct{ m *manager }

func (m *manager) serveListing() {
	m.cfg.Router.Register(m.ctx, m.leader.Location(), &sessionpb.Listing_ServiceDesc, listing{m})
}

// listed reports whether a session appears in listings: it exists and is not about to be removed.
func (r *record) listed() bool {
	tenantDeleted, ownerDeleted := r.deleted()
	return r.exists() && !tenantDeleted && !ownerDeleted
}

// clientIDTest returns the test of a selector's text and pattern.
func clientIDTest(s *sessionpb.Selector) (func(id []byte) bool, error) {
	text := bytes.ToLower(s.GetText())
	var re *pattern.Pattern
	if len(s.GetPattern()) > 0 {
		var err error
		if re, err = pattern.CompileLinear(string(s.Pattern)); err != nil {
			return nil, kernel.Errorf(kernel.CodeInvalid, "pattern", string(s.Pattern), "%v", err)
		}
	}

	return func(id []byte) bool {
		if len(text) > 0 && !bytes.Contains(bytes.ToLower(id), text) {
			return false
		}
		if re == nil {
			return true
		}
		matched, _ := re.Match(string(id)) // a linear pattern is never aborted
		return matched
	}, nil
}

func (l listing) Scan(ctx context.Context, req *sessionpb.ScanRequest) (*sessionpb.ScanResponse, error) {
	if err := await(ctx, l.m.ready); err != nil {
		return nil, err
	}

	matches, err := clientIDTest(req.Selector)
	if err != nil {
		return nil, err
	}

	tenant := string(req.Selector.GetTenant())
	res := &sessionpb.ScanResponse{}
	idStart := len(name{tenant: tenant}.key())
	prefix := name{tenant, string(req.Selector.GetPrefix())}.key()
	r := record{m: l.m, name: name{tenant: tenant}, Session: &sessionpb.Session{}}
	var examined uint32
	size := 0
	return res, l.m.store.IterateFrom(prefix, name{tenant, string(req.From)}.key(), func(key, value []byte) error {
		id := key[idStart:]
		if examined > 0 && (examined >= req.MaxExamined || len(res.ClientIds) >= int(req.MaxResults) || size >= maxScanBytes) {
			res.Next = bytes.Clone(id)
			return kv.ErrStop
		}

		examined++
		if !matches(id) || decode(key, value, r.Session) != nil { // the manager logs corrupt records
			return nil
		}

		if owner := req.Selector.Owner; (owner == nil || bytes.Equal(owner, r.Owner)) && r.listed() {
			res.ClientIds = append(res.ClientIds, bytes.Clone(id))
			size += len(id)
		}
		return nil
	})
}

func (l listing) Describe(ctx context.Context, req *sessionpb.DescribeRequest) (*sessionpb.Descriptions, error) {
	if err := await(ctx, l.m.ready); err != nil {
		return nil, err
	}

	wait := backlogWait
	if req.Subscriptions {
		wait = singleBacklogWait
	}
	// Counting a large backlog is slow, so all counts share one deadline. A session whose count is late is
	// still described, and marked as incomplete.
	counting, cancel := context.WithTimeout(ctx, wait)
	defer cancel()

	res := &sessionpb.Descriptions{}
	for _, id := range req.ClientIds {
		r := record{m: l.m, name: name{string(req.Tenant), string(id)}, entry: &entry{}}
		if err := r.read(); err != nil {
			return nil, err
		}
		if !r.listed() {
			continue
		}

		d := &sessionpb.Description{
			ClientId:          id,
			Owner:             r.Owner,
			Connection:        r.Attachment.GetConnection(),
			Durable:           r.Durable,
			Expiry:            r.Expiry,
			ExpiresAt:         r.ExpiresAt,
			DetachedAt:        r.DetachedAt,
			SubscriptionCount: r.Subscriptions,
		}
		var backlogs []inbox.Backlog
		if r.InboxSubscriptions > 0 {
			err := counting.Err()
			if err == nil {
				backlogs, err = l.m.inboxes.Backlogs(counting, r.inbox())
			}
			d.Incomplete = err != nil
		}

		for _, b := range backlogs {
			d.Ready += b.Ready
			d.Unacked += b.Unacked
		}

		if req.Subscriptions {
			var err error
			if d.Subscriptions, err = r.describeSubscriptions(backlogs); err != nil {
				return nil, err
			}
		}
		res.Sessions = append(res.Sessions, d)
	}
	return res, nil
}

func (r *record) describeSubscriptions(backlogs []inbox.Backlog) ([]*sessionpb.SubscriptionDescription, error) {
	subs, err := r.subscriptions()
	if err != nil {
		return nil, err
	}

	byFilter := make(map[string]inbox.Backlog, len(backlogs))
	for _, b := range backlogs {
		byFilter[b.Filter] = b
	}

	list := make([]*sessionpb.SubscriptionDescription, len(subs))
	for i, sub := range subs {
		b := byFilter[string(sub.Filter)]
		list[i] = &sessionpb.SubscriptionDescription{
			Filter:  sub.Filter,
			Qos:     sub.Qos,
			Inbox:   sub.Inbox,
			Ready:   b.Ready,
			Unacked: b.Unacked,
		}
		if sub.Grouped {
			list[i].Group = kernelpb.NewGroupAddress(r.address(sub))
		}
	}
	slices.SortFunc(list, func(a, b *sessionpb.SubscriptionDescription) int { return bytes.Compare(a.Filter, b.Filter) })
	return list, nil
}

func (l listing) LargeBacklogs(ctx context.Context, req *sessionpb.LargeBacklogsRequest) (*sessionpb.SessionBacklogs, error) {
	if err := await(ctx, l.m.ready); err != nil {
		return nil, err
	}

	list, err := l.m.inboxes.LargeBacklogs(req.MinBytes, int(req.Limit))
	res := &sessionpb.SessionBacklogs{}
	for _, b := range list {
		res.Sessions = append(res.Sessions, &sessionpb.SessionBacklog{
			Tenant:   []byte(b.Tenant),
			ClientId: []byte(b.ClientID),
			Bytes:    b.Bytes,
		})
	}
	return res, err
}

func (l listing) Totals(context.Context, *kernelpb.Empty) (*sessionpb.GroupTotals, error) {
	return l.m.groupTotals(), nil
}

// GroupTotals returns the counters of a data group that this node leads, or nil if it has no
// sessions. The caller owns the result. The cost does not depend on the number of sessions. Early in a
// term it waits up to countWait for the count, so that a split or a change of the leader shows no drop.
func (s *Service) GroupTotals(l *leader.Leader) *sessionpb.GroupTotals {
	m, ok := s.managerOf(l.Location().Group)
	if !ok || m.leader != l {
		return nil
	}
	select {
	case <-m.counted:
	case <-m.impatient:
	case <-m.ctx.Done():
	}
	return m.groupTotals()
}

func (m *manager) groupTotals() *sessionpb.GroupTotals {
	res := &sessionpb.GroupTotals{Incomplete: !closed(m.counted) || m.miscounted.Load()}
	pending := m.inboxes.Totals()
	for tenant, t := range m.totals() {
		res.Tenants = append(res.Tenants, &sessionpb.TenantTotals{
			Tenant:        []byte(tenant),
			Sessions:      t.sessions,
			Connected:     t.connected,
			Subscriptions: t.subscriptions,
			Ready:         pending[tenant].Ready,
			Unacked:       pending[tenant].Unacked,
		})
	}
	return res
}
