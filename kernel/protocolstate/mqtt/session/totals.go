package session

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// counts describes a set of sessions.
type counts struct {
	records                            int64 // stored records, including those of ended sessions
	sessions, connected, subscriptions int64
}

// add adds sign times other.
func (c *counts) add(other counts, sign int64) {
	c.records += sign * other.records
	c.sessions += sign * other.sessions
	c.connected += sign * other.connected
	c.subscriptions += sign * other.subscriptions
}

// share is what one session adds to a tally.
type share struct {
	counts
	owner   string
	process kernel.ProcessID // of its attachment
}

func (r *record) share() (s share) {
	if r.Epoch == 0 && len(r.Outbox) == 0 {
		return s
	}

	s.records = 1
	s.owner = string(r.Owner)
	s.process = r.Attachment.Process()
	if r.exists() {
		s.sessions = 1
		s.subscriptions = int64(r.Subscriptions)
	}
	if a := r.Attachment; a != nil && !a.Silent {
		s.connected = 1
	}
	return s
}

// subject is a tenant or a user. One of the fields is set.
type subject struct{ tenant, user string }

// tally counts the sessions of a manager. Until manager.counted is closed, it lacks some of the sessions that earlier
// terms stored, and its figures may be negative. Service.tallyMu guards it.
type tally struct {
	tenants   map[string]*tenantTally
	users     map[string]counts
	processes map[kernel.ProcessID]int64 // attachments
	memory    *account.Charges
}

type tenantTally struct {
	counts
	maxConnected int64
	slots        [metacache.SlotCount]int32 // records
}

// The estimated memory of stored sessions and subscriptions, in bytes. Most of their state is on disk.
const (
	storedSessionBytes      = 256
	storedSubscriptionBytes = 128
)

func (c counts) bytes() int64 {
	return c.records*storedSessionBytes + c.subscriptions*storedSubscriptionBytes
}

func newTally(memory *account.Charges) *tally {
	return &tally{
		memory:    memory,
		tenants:   make(map[string]*tenantTally),
		users:     make(map[string]counts),
		processes: make(map[kernel.ProcessID]int64),
	}
}

// add adds sign times a session's share.
func (t *tally) add(n name, s share, sign int64) {
	if s.records == 0 {
		return
	}

	tenant := t.tenants[n.tenant]
	if tenant == nil {
		tenant = &tenantTally{}
		t.tenants[n.tenant] = tenant
	}

	tenant.add(s.counts, sign)
	t.memory.Add(n.tenant, sign*s.bytes())
	tenant.maxConnected = max(tenant.maxConnected, tenant.connected)
	tenant.slots[metacache.SlotOf(n.clientID)] += int32(sign)
	user := t.users[s.owner]
	user.add(s.counts, sign)
	if user == (counts{}) {
		delete(t.users, s.owner)
	} else {
		t.users[s.owner] = user
	}

	if s.process != 0 {
		t.processes[s.process] += sign
		if t.processes[s.process] == 0 {
			delete(t.processes, s.process)
		}
	}
}

func (t *tally) of(s subject) counts {
	if s.tenant == "" {
		return t.users[s.user]
	}
	if tenant := t.tenants[s.tenant]; tenant != nil {
		return tenant.counts
	}
	return counts{}
}

// count makes the tally agree with the record.
func (r *record) count() {
	if s := r.share(); s != r.entry.counted {
		r.m.tallyMu.Lock()
		defer r.m.tallyMu.Unlock()
		r.countAs(s)
	}
}

// countAs replaces the session's share of the tally. The caller holds tallyMu.
func (r *record) countAs(s share) {
	r.m.tally.add(r.name, r.entry.counted, -1)
	r.m.tally.add(r.name, s, 1)
	r.entry.counted = s
}

// countStored adds the sessions of earlier terms to the tally. The manager becomes ready as soon
// as the read has its snapshot, so every change of this term is counted relative to that.
func (m *manager) countStored() error {
	r := &record{m: m, Session: &sessionpb.Session{}}
	ready := false
	err := m.store.Iterate([]byte(sessionPrefix), func(key, value []byte) error {
		if !ready {
			ready = true
			close(m.ready)
		}
		r.name = parseKey(key)
		if err := decode(key, value, r.Session); err != nil {
			m.limitLog.Error().Err(err).Msg("failed to read an MQTT session; its client cannot connect")
			return nil
		}

		if r.outdated() {
			wakeup.Signal(m.sweeper.outdated)
		}
		s := r.share()

		m.tallyMu.Lock()
		m.tally.add(r.name, s, 1)
		m.tallyMu.Unlock()
		return m.ctx.Err()
	})

	switch {
	case err == nil && !ready:
		close(m.ready)
	case err != nil && ready:
		// The snapshot is gone, so the count cannot be repeated.
		if m.ctx.Err() == nil {
			m.cfg.Logger.Error().Err(err).
				Msg("failed to count the MQTT sessions; the totals stay too low until the data group has a new leader")
		}
		m.miscounted.Store(true)
		return m.ctx.Err()
	}
	return err
}

// usage returns the counts of a tenant or user in the manager's data group.
func (m *manager) usage(of subject) counts {
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	return m.tally.of(of)
}

// totals returns the counts of the manager's tenants.
func (m *manager) totals() map[string]counts {
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	totals := make(map[string]counts, len(m.tally.tenants))
	for name, t := range m.tally.tenants {
		totals[name] = t.counts.positive()
	}
	return totals
}

func (c counts) positive() counts {
	return counts{max(c.records, 0), max(c.sessions, 0), max(c.connected, 0), max(c.subscriptions, 0)}
}

// attachedProcesses returns the processes that hold attachments.
func (m *manager) attachedProcesses() []kernel.ProcessID {
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	return slices.Collect(maps.Keys(m.tally.processes))
}

// forgetInterval is the time between the calls of forgetUnused.
const forgetInterval = 10 * time.Second

// forgetUnused frees the counts that are no longer needed.
func (m *manager) forgetUnused() {
	m.forgetDeletedTenants()
	m.forgetEstimates()
}

// forgetDeletedTenants frees the tallies of deleted tenants that have no records left.
func (m *manager) forgetDeletedTenants() {
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	maps.DeleteFunc(m.tally.tenants, func(name string, t *tenantTally) bool {
		_, exists := m.cfg.View.Tenant(name)
		return !exists && t.records == 0
	})
}

// Count implements sessionpb.ManagerServer.
func (m *manager) Count(_ context.Context, q *sessionpb.Query) (*sessionpb.Counts, error) {
	m.tallyMu.Lock()
	defer m.tallyMu.Unlock()
	t := m.tally.tenants[string(q.Tenant)]
	if t == nil {
		return &sessionpb.Counts{}, nil
	}
	c := t.counts.positive()
	return &sessionpb.Counts{
		Sessions:      c.sessions,
		Connected:     c.connected,
		MaxConnected:  t.maxConnected,
		Subscriptions: c.subscriptions,
	}, nil
}

// sumCounts returns the sums of a tenant's counts over its data groups. Groups that have not answered
// when ctx ends are left out, and err is then the error of one of them.
func (s *Service) sumCounts(ctx context.Context, t *metacache.Tenant) (sum *sessionpb.Counts, err error) {
	groups := t.SessionGroups()
	parts := make([]*sessionpb.Counts, len(groups))
	err = forEach(groups, func(i int, l kernel.Location) (err error) {
		parts[i], err = s.managerAt(l).Count(ctx, &sessionpb.Query{Tenant: []byte(t.Name())})
		return err
	})

	sum = &sessionpb.Counts{}
	for _, c := range parts {
		sum.Sessions += c.GetSessions()
		sum.Connected += c.GetConnected()
		sum.MaxConnected += c.GetMaxConnected()
		sum.Subscriptions += c.GetSubscriptions()
	}
	return sum, err
}
