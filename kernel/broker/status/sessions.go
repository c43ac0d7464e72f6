package status

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// maxExamined limits the sessions that one step of a SessionScan examines in all data groups.
const maxExamined = 10_000

// Session is an MQTT session in listings.
type Session struct {
	Tenant, ClientID string
	Location         kernel.Location
	// Description is set by DescribeSessions. It is nil if the session does not exist, or if Err is set.
	Description *sessionpb.Description
	Err         error
}

func (s *Service) listingAt(loc kernel.Location) sessionpb.ListingClient {
	return sessionpb.NewListingClient(s.cfg.Router.At(loc))
}

// Session returns the location that stores the session of a client ID, without checking that the session exists. It
// returns false if the tenant has never had a session.
func (s *Service) Session(tenant, clientID string) (Session, bool) {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return Session{}, false
	}
	loc, ok := t.SessionGroup(clientID)
	return Session{Tenant: tenant, ClientID: clientID, Location: loc}, ok
}

// DescribeSessions sets the Description or Err of sessions, asking their leaders in parallel.
// subscriptions asks for the list of each session's subscriptions.
func (s *Service) DescribeSessions(ctx context.Context, sessions []Session, subscriptions bool) {
	askLeaders(sessions, func(x *Session) kernel.Location {
		return x.Location
	}, func(loc kernel.Location, sessions []*Session) bool {
		byTenant := map[string][]*Session{}
		for _, x := range sessions {
			byTenant[x.Tenant] = append(byTenant[x.Tenant], x)
		}

		for tenant, sessions := range byTenant {
			req := &sessionpb.DescribeRequest{Tenant: []byte(tenant), Subscriptions: subscriptions}
			for _, x := range sessions {
				req.ClientIds = append(req.ClientIds, []byte(x.ClientID))
			}

			resp, err := call(ctx, s, loc, req, s.listingAt(loc).Describe)
			found := map[string]*sessionpb.Description{}
			for _, d := range resp.GetSessions() {
				found[string(d.ClientId)] = d
			}

			for _, x := range sessions {
				x.Description = found[x.ClientID]
				x.Err = err
			}
		}
		return true
	})
}

// SessionCounts holds the numbers of sessions of some tenants.
type SessionCounts struct {
	Sessions int64
	Messages int64 // ready or unacknowledged in the inboxes of those sessions
	// Incomplete is set if a new leader is still counting.
	Incomplete bool
	// Missing holds the data groups whose leaders did not answer.
	Missing map[kernel.Location]bool
}

// CountSessions sums the counters of the data groups that store the sessions of some tenants.
func (s *Service) CountSessions(ctx context.Context, tenants ...string) SessionCounts {
	wanted := map[string]bool{}
	locations := map[kernel.Location]bool{}
	for _, tenant := range tenants {
		wanted[tenant] = true
		for _, loc := range s.SessionGroups(tenant) {
			locations[loc] = true
		}
	}

	sum := SessionCounts{Missing: map[kernel.Location]bool{}}
	var mu sync.Mutex
	var calls sync.WaitGroup
	for loc := range locations {
		calls.Go(func() {
			resp, err := call(ctx, s, loc, &kernelpb.Empty{}, s.listingAt(loc).Totals)
			mu.Lock()
			defer mu.Unlock()

			if err != nil {
				sum.Missing[loc] = true
				return
			}

			sum.Incomplete = sum.Incomplete || resp.Incomplete
			for _, t := range resp.Tenants {
				if wanted[string(t.Tenant)] {
					sum.Sessions += t.Sessions
					sum.Messages += t.Ready + t.Unacked
				}
			}
		})
	}
	calls.Wait()
	return sum
}

// SessionGroups returns the data groups that store the sessions of a tenant.
func (s *Service) SessionGroups(tenant string) []kernel.Location {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return nil
	}
	return t.SessionGroups()
}

// LocalSessionTotals returns the counters of the data groups that this node leads, by tenant.
func (s *Service) LocalSessionTotals() map[string]*sessionpb.TenantTotals {
	byTenant := map[string]*sessionpb.TenantTotals{}
	for _, l := range s.leaders() {
		for _, t := range s.cfg.Sessions.GroupTotals(l.l).GetTenants() {
			sum := byTenant[string(t.Tenant)]
			if sum == nil {
				byTenant[string(t.Tenant)] = t
				continue
			}
			sum.Sessions += t.Sessions
			sum.Connected += t.Connected
			sum.Subscriptions += t.Subscriptions
			sum.Ready += t.Ready
			sum.Unacked += t.Unacked
		}
	}
	return byTenant
}

// SessionScan reads the selected sessions of a tenant in the order of their client IDs. It merges
// range scans of the data groups, in steps of bounded cost.
type SessionScan struct {
	Selector *sessionpb.Selector
	// From is the lowest client ID that the next step examines.
	From string
	// Done is set by the last step.
	Done bool
	// Missing holds the data groups that are left out. A step adds those that do not answer. It must
	// not be nil.
	Missing map[kernel.Location]bool
}

// ScanSessions does the next step of scan. It returns about n sessions, or fewer, even none, if few
// are selected. They have no Description.
func (s *Service) ScanSessions(ctx context.Context, scan *SessionScan, n int) ([]Session, error) {
	tenant := string(scan.Selector.Tenant)
	groups := slices.DeleteFunc(s.SessionGroups(tenant), func(loc kernel.Location) bool { return scan.Missing[loc] })
	responses := make([]*sessionpb.ScanResponse, len(groups))
	errs := make([]error, len(groups))
	var calls sync.WaitGroup
	for i, loc := range groups {
		// Client IDs are spread evenly. The margin makes a second step unlikely.
		req := &sessionpb.ScanRequest{
			Selector:    scan.Selector,
			From:        []byte(scan.From),
			MaxResults:  uint32(n/len(groups) + 32),
			MaxExamined: uint32(maxExamined/len(groups) + 1),
		}
		calls.Go(func() { responses[i], errs[i] = call(ctx, s, loc, req, s.listingAt(loc).Scan) })
	}

	calls.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	for i, err := range errs {
		if err != nil && !kernel.UnavailableOrUnknown(err) {
			return nil, err
		}
		if err != nil {
			scan.Missing[groups[i]] = true
		}
	}

	var sessions []Session
	sessions, scan.From = mergeScans(tenant, groups, responses)
	scan.Done = scan.From == ""
	return sessions, nil
}

// mergeScans returns the sessions below next, the lowest client ID that some group has not examined.
// next is empty if all groups have reached the end. Responses may be nil.
func mergeScans(tenant string, groups []kernel.Location, responses []*sessionpb.ScanResponse) (sessions []Session, next string) {
	for _, resp := range responses {
		if id := string(resp.GetNext()); id != "" && (next == "" || id < next) {
			next = id
		}
	}

	for i, resp := range responses {
		for _, id := range resp.GetClientIds() {
			if next == "" || string(id) < next {
				sessions = append(sessions, Session{Tenant: tenant, ClientID: string(id), Location: groups[i]})
			}
		}
	}
	slices.SortFunc(sessions, func(a, b Session) int { return cmp.Compare(a.ClientID, b.ClientID) })
	return sessions, next
}
