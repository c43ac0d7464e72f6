package session

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
)

// The limits of a tenant or user apply to all data groups together. A node knows the counts of the groups that it
// leads, and asks the leaders of the other groups for theirs. After an answer it admits a hundredth of the remaining
// room, or one request, before it asks again. Each other node can therefore exceed a limit by about that much.

const (
	// After an answer, a node admits 1/estimateShare of the remaining room.
	estimateShare = 100
	// estimateAge is how long an answer is used. If there is more room than ampleRoom, an older answer is used while
	// the next is awaited.
	estimateAge = time.Second
	ampleRoom   = 10_000
	// usageWait is how long a data group may take to answer. If it does not answer, its last answer is used for
	// silentPause without asking.
	usageWait   = 250 * time.Millisecond
	silentPause = 5 * time.Second
	// countWait is how long after the start of a term new sessions and subscriptions wait for the
	// count of the stored ones.
	countWait = time.Second
)

// resource is something that tenants and users have a limited number of.
type resource int

const (
	resourceSessions resource = iota
	resourceSubscriptions
)

func (c counts) of(what resource) int64 {
	if what == resourceSessions {
		return c.sessions
	}
	return c.subscriptions
}

// quota limits a resource of a tenant or user.
type quota struct {
	subject
	what    resource
	limit   int64
	setting string // that the limit comes from
}

func (q quota) exceeded(clientID string) error {
	what := [...]string{"sessions", "subscriptions"}[q.what]
	if q.tenant == "" {
		return kernel.Errorf(kernel.CodeLimit, "session", clientID, "too many MQTT %s of user '%s' (limit %d, %s)",
			what, q.user, q.limit, q.setting)
	}
	return kernel.Errorf(kernel.CodeLimit, "session", clientID, "too many MQTT %s in the tenant (limit %d, %s)",
		what, q.limit, q.setting)
}

// appendQuotas appends the limits on a resource of a tenant and a user, who may be "". A limit in
// the catalog replaces the node's setting.
func (s *Service) appendQuotas(list []quota, what resource, tenant, user string) []quota {
	l := &s.cfg.Limits
	name := kernel.QuotaSessions
	ofTenant := quota{subject{tenant: tenant}, what, int64(l.Sessions), "mqtt.max_sessions"}
	ofUser := quota{subject{user: user}, what, int64(l.UserSessions), "mqtt.max_user_sessions"}
	if what == resourceSubscriptions {
		name = kernel.QuotaSubscriptions
		ofTenant = quota{subject{tenant: tenant}, what, int64(l.TenantSubscriptions), "mqtt.max_tenant_subscriptions"}
		ofUser = quota{subject{user: user}, what, int64(l.UserSubscriptions), "mqtt.max_user_subscriptions"}
	}

	state := s.cfg.View.State()
	if t, ok := state.Tenant(tenant); ok {
		if limit, ok := t.Quotas.Limit(name); ok {
			ofTenant.limit = limit
			ofTenant.setting = name
		}
	}

	list = append(list, ofTenant)
	if u, ok := state.User(user); ok {
		if limit, ok := u.Quotas.Limit(name); ok {
			return append(list, quota{ofUser.subject, what, limit, name})
		}
	}
	if user != "" && ofUser.limit > 0 {
		return append(list, ofUser)
	}
	return list
}

// estimates holds what a node knows about the data groups that others lead. Service.tallyMu guards
// it.
type estimates struct {
	subjects map[subject]*estimate
	silent   map[uint32]time.Time // when a data group last failed to answer
	sequence uint64               // orders requests and questions
}

// estimate is the usage of a tenant or user in the data groups that other nodes lead.
type estimate struct {
	groups   map[uint32]counts
	at       time.Time     // of the last answer
	asked    uint64        // estimates.sequence when the last answer was asked for
	admitted [2]int64      // by resource, on this node since then
	pending  chan struct{} // closed by the next answer; nil if none is awaited
}

// admit counts up to n more units of a resource for the session. It does so before they are stored, so that concurrent
// requests see them. If it admits fewer than n, err says why: CodeLimit, or an error after which the call may be
// repeated.
func (r *record) admit(ctx context.Context, what resource, owner string, n int64) (admitted int64, err error) {
	m := r.m
	size := int64(storedSessionBytes)
	if what == resourceSubscriptions {
		size = storedSubscriptionBytes
	}
	if t, ok := m.cfg.View.Tenant(r.tenant); ok {
		if err := t.Account().Admit(account.Subscriptions, n*size); err != nil {
			return 0, err
		}
	}

	m.awaitCount()
	quotas := m.appendQuotas(make([]quota, 0, 2), what, r.tenant, owner)
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()

	m.estimates.sequence++
	arrival := m.estimates.sequence
	for {
		var pending <-chan struct{}
		admitted = n
		err = nil
		for _, q := range quotas {
			// If the room in a quota is not known yet, the request waits and then checks all quotas again. It
			// need not wait if another quota admits nothing anyway.
			room, wait := m.room(q, n, arrival)
			if wait != nil {
				pending = wait
			} else if room < admitted {
				admitted = max(room, 0)
				err = q.exceeded(r.clientID)
			}
		}
		if pending == nil || admitted == 0 {
			break
		}
		m.tallyMu.Unlock()

		err = await(ctx, pending)
		m.tallyMu.Lock()
		if err != nil {
			return 0, kernel.NewError(kernel.CodeUnavailable, "failed to check the MQTT session limits: %v", err)
		}
	}

	if admitted == 0 {
		return 0, err
	}
	s := r.entry.counted
	if what == resourceSubscriptions {
		s.subscriptions += admitted
	} else if m.mayOccupy(r.name) {
		s = share{counts: counts{records: 1, sessions: 1}, owner: owner}
	} else {
		return 0, errSlotMoving
	}

	r.countAs(s)
	for _, q := range quotas {
		m.estimates.subjects[q.subject].admitted[what] += admitted
	}
	return admitted, err
}

// awaitCount waits until the tally is complete, but only at the start of the term.
func (m *manager) awaitCount() {
	if !closed(m.counted) {
		select {
		case <-m.counted:
		case <-m.impatient:
		}
	}
}

// room returns how much of a quota is left for a request for n units. arrival is the request's value of
// estimates.sequence. If the estimate is not good enough to decide, room returns a channel instead, and the caller must
// ask again once that is closed. The caller holds tallyMu.
func (s *Service) room(q quota, n int64, arrival uint64) (room int64, wait <-chan struct{}) {
	e := s.estimates.subjects[q.subject]
	if e == nil {
		e = &estimate{groups: make(map[uint32]counts)}
		s.estimates.subjects[q.subject] = e
	}

	room = q.limit
	for m := range s.managers.All() {
		room -= max(m.tally.of(q.subject).of(q.what), 0)
	}

	for group, c := range e.groups {
		if _, local := s.managerOf(group); !local {
			room -= c.of(q.what)
		}
	}

	admitted := e.admitted[q.what]
	recent := s.cfg.Now().Sub(e.at) < estimateAge
	switch {
	case e.asked > arrival && (admitted == 0 || room <= 0):
	case admitted+n > room/estimateShare || (!recent && room <= ampleRoom):
		return 0, s.refresh(q.subject, e)
	case !recent || admitted > room/estimateShare/2:
		s.refresh(q.subject, e)
	}
	return room, nil
}

// refresh asks the data groups that other nodes lead for their usage, unless that is under way. The
// caller holds tallyMu.
func (s *Service) refresh(of subject, e *estimate) <-chan struct{} {
	if e.pending != nil {
		return e.pending
	}

	e.pending = make(chan struct{})
	s.estimates.sequence++
	asked := s.estimates.sequence
	groups := slices.DeleteFunc(topology.ReadyGroups(s.cfg.View.State()), func(group uint32) bool {
		_, local := s.managerOf(group)
		return local || s.cfg.Now().Sub(s.estimates.silent[group]) < silentPause
	})
	go func() {
		ctx, cancel := context.WithTimeout(s.ctx, usageWait)
		defer cancel()

		req := &sessionpb.UsageRequest{Tenant: []byte(of.tenant), User: []byte(of.user)}
		answers := make([]*sessionpb.Counts, len(groups))
		_ = forEach(groups, func(i int, group uint32) (err error) { // a failure leaves nil
			answers[i], err = s.managerAt(kernel.Location{Group: group}).Usage(ctx, req)
			return err
		})

		s.tallyMu.Lock()
		defer s.tallyMu.Unlock()

		e.at = s.cfg.Now()
		for i, c := range answers {
			if c == nil {
				s.estimates.silent[groups[i]] = e.at
			} else {
				e.groups[groups[i]] = counts{sessions: c.Sessions, subscriptions: c.Subscriptions}
			}
		}

		e.asked = asked
		clear(e.admitted[:])
		close(e.pending)
		e.pending = nil
	}()
	return e.pending
}

// forgetEstimates frees the estimates of users and tenants that have asked for nothing lately.
func (s *Service) forgetEstimates() {
	s.tallyMu.Lock()
	defer s.tallyMu.Unlock()
	now := s.cfg.Now()
	maps.DeleteFunc(s.estimates.subjects, func(_ subject, e *estimate) bool {
		return e.pending == nil && now.Sub(e.at) > time.Minute
	})
}

// Usage implements sessionpb.ManagerServer.
func (m *manager) Usage(_ context.Context, req *sessionpb.UsageRequest) (*sessionpb.Counts, error) {
	m.awaitCount()
	c := m.usage(subject{string(req.Tenant), string(req.User)}).positive()
	return &sessionpb.Counts{Sessions: c.sessions, Subscriptions: c.subscriptions}, nil
}

// LocalUsage returns the sessions and subscriptions of a tenant, or of a user if tenant is empty, in
// the data groups that this node leads.
func (s *Service) LocalUsage(tenant, user string) (sessions, subscriptions int64) {
	for m := range s.managers.All() {
		c := m.usage(subject{tenant, user}).positive()
		sessions += c.sessions
		subscriptions += c.subscriptions
	}
	return sessions, subscriptions
}

// limitExpiry returns the expiry that a session gets if its client asks for d.
func (s *Service) limitExpiry(d time.Duration) time.Duration { return min(d, s.cfg.Limits.Expiry) }
