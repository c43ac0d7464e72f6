package kafka

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// Limits of share group membership.
const (
	maxShareMembers = 1000 // per group
	// shareSweepInterval is how often expired members of all groups are removed.
	shareSweepInterval = 10 * time.Second
)

// shareMembers tracks the Kafka clients that heartbeat in share groups. It decides only
// which partitions they fetch from, and every member is assigned all partitions of its
// topics. Deliveries and acks belong to the kernel's consumers (share_session.go).
//
// Membership is not persisted: after a failover members get UNKNOWN_MEMBER_ID and join again. The zero value is ready
// to use, and it is safe for concurrent use.
type shareMembers struct {
	accounts *account.Ledger // may be nil

	mu     sync.Mutex
	groups map[coordinator.Key]*shareMembership
	swept  time.Time
}

type shareMembership struct {
	account *account.Account
	epoch   int32
	members map[string]shareMember
}

// shareMember is one member. Its slices are immutable.
type shareMember struct {
	id, clientID, host   string
	rack                 *string
	epoch, previousEpoch int32
	topics               []string
	assignment           []shareAssignment
	expires              time.Time
}

// shareAssignment stands for all partitions of a topic.
type shareAssignment struct {
	id         kernel.TopicID
	name       string
	partitions int32
}

func (a shareAssignment) indexes() []int32 {
	list := make([]int32, a.partitions)
	for i := range list {
		list[i] = int32(i)
	}
	return list
}

func (m *shareMember) size() int {
	n := 512 + len(m.id) + len(m.clientID)
	if m.rack != nil {
		n += len(*m.rack)
	}
	for _, topic := range m.topics {
		n += 64 + len(topic)
	}
	return n
}

// live returns a group without its expired members, or nil if it has none. The caller
// holds mu.
func (s *shareMembers) live(key coordinator.Key, now time.Time) *shareMembership {
	g := s.groups[key]
	if g == nil {
		return nil
	}
	for id, m := range g.members {
		if now.After(m.expires) {
			s.remove(key, id)
		}
	}
	return s.groups[key]
}

// remove deletes a member, and its group if that becomes empty. The caller holds mu.
func (s *shareMembers) remove(key coordinator.Key, id string) {
	g := s.groups[key]
	m := g.members[id]
	g.account.Add(account.Groups, -int64(m.size()))
	g.epoch++
	delete(g.members, id)
	if len(g.members) == 0 {
		delete(s.groups, key)
	}
}

// member returns the member with the given ID. epoch must be the member's current epoch, or its previous epoch in case
// a response was lost.
func (s *shareMembers) member(key coordinator.Key, id string, epoch int32, now time.Time) (shareMember, *kerr.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	g := s.live(key, now)
	if g == nil {
		return shareMember{}, kerr.UnknownMemberID
	}

	m, ok := g.members[id]
	switch {
	case !ok:
		return m, kerr.UnknownMemberID
	case epoch != m.epoch && epoch != m.previousEpoch:
		return m, kerr.FencedMemberEpoch
	}
	return m, nil
}

// put adds or replaces a member and returns the member's epoch. The epoch is raised if the member is new or changed is
// set. The error is CodeLimit.
func (s *shareMembers) put(key coordinator.Key, m shareMember, changed bool, now time.Time) (epoch int32, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Members expire without a timer. Without this sweep, a group that nobody asks for again would stay.
	if now.Sub(s.swept) > shareSweepInterval {
		s.swept = now
		for key := range s.groups {
			s.live(key, now)
		}
	}

	g := s.groups[key]
	if g == nil {
		// The group is stored only at the end, so that a refused first member leaves no empty group.
		g = &shareMembership{account: s.accounts.Of(key.Tenant), members: map[string]shareMember{}}
	}
	bytes := m.size()
	old, known := g.members[m.id]
	if known {
		bytes -= old.size()
	}
	if !known && len(g.members) >= maxShareMembers {
		return 0, kernel.NewError(kernel.CodeLimit, "too many share group members (limit %d per group)", maxShareMembers)
	}

	if err := g.account.Charge(account.Groups, int64(bytes)); err != nil {
		return 0, err
	}
	if changed || !known {
		// The member may bring a higher epoch from an earlier coordinator, and its epoch must not go back.
		g.epoch = max(g.epoch, m.epoch) + 1
	}
	if m.epoch != g.epoch {
		m.previousEpoch, m.epoch = m.epoch, g.epoch
	}
	if s.groups == nil {
		s.groups = map[coordinator.Key]*shareMembership{}
	}
	g.members[m.id] = m
	s.groups[key] = g
	return m.epoch, nil
}

// leave removes a member and reports whether it existed.
func (s *shareMembers) leave(key coordinator.Key, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.groups[key]
	if g == nil {
		return false
	}
	_, ok := g.members[id]
	if ok {
		s.remove(key, id)
	}
	return ok
}

// describe returns a group's epoch and its members by ID.
func (s *shareMembers) describe(key coordinator.Key) (epoch int32, members []shareMember) {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := s.live(key, time.Now())
	if g == nil {
		return 0, nil
	}
	return g.epoch, slices.SortedFunc(maps.Values(g.members), func(a, b shareMember) int { return strings.Compare(a.id, b.id) })
}

// active returns the IDs of a tenant's groups that have members.
func (s *shareMembers) active(tenant string) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	for key := range s.groups {
		if key.Tenant == tenant && s.live(key, now) != nil {
			names = append(names, key.Group)
		}
	}
	return names
}
