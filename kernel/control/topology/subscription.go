package topology

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// SubscriptionGroup is the share group that a shared MQTT subscription reads. The catalog lists each subscribed
// session, by its client ID, as a holder of the group. An automatic group is not deleted while it has holders.
type SubscriptionGroup struct {
	Address kernel.ShareGroupAddress
	// Create allows creating the group and its topic.
	Create bool
	// Isolated becomes kernel.Topic.Isolated if a plain topic is created. Get the value from Client.Isolates.
	Isolated bool
}

// Subscribe creates the missing groups of a session in one command and adds holder to
// them. All groups must be in one tenant. It is idempotent and checks no permissions. The result
// has one error for each group: nil, CodeNotFound, CodeInvalidName, CodeLocked, CodeAccessRefused,
// CodeLimit, CodePressure or that of the command.
//
// A new group that starts at the end of the log misses no message that is published after the call, because the
// leader applies the command before any later append. If a group was being deleted during the call, joining that
// group fails with CodeNotFound.
func (s *Service) Subscribe(ctx context.Context, holder string, groups []SubscriptionGroup) []error {
	errs := make([]error, len(groups))
	err := s.updateGroups(ctx, groups, func(ch *change) error {
		for i, g := range groups {
			errs[i] = ch.subscribe(holder, g)
		}
		return nil
	})
	for i := range errs {
		errs[i] = cmp.Or(err, errs[i])
	}
	return errs
}

func (s *Service) updateGroups(ctx context.Context, groups []SubscriptionGroup, fn func(*change) error) error {
	if len(groups) == 0 {
		return nil
	}
	tenant, ok := s.view.Tenant(groups[0].Address.Tenant)
	if !ok {
		return NoTenant(groups[0].Address.Tenant)
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	return s.update(ctx, tenant, fn)
}

func (ch *change) subscribe(holder string, sub SubscriptionGroup) error {
	addr := sub.Address
	g, ok := findGroup(ch.state, addr)
	switch {
	case ok && !g.topic.Visible():
		return locked(addr.Tenant, addr.Topic)
	case ok:
		ch.rlock(lockTopic, addr.Topic) // sessions that add holders do not conflict
	case !sub.Create:
		return NoQueue(addr.Tenant, addr.Topic)
	default:
		ch.lockShareGroup(addr)
		if err := ch.createReader(subscriptionGroup(addr, false), kernel.RetainUsed,
			creator{isolates: sub.Isolated}); err != nil {
			return err
		}
		g, _ = findGroup(ch.state, addr)
	}

	ch.found(topicKey(addr.Tenant, addr.Topic), groupKey(addr))
	ch.keep(g.Topic)
	if !ch.state.Holds(g.Topic, addr.Group, holder) {
		ch.add(catalog.PutHolder{Topic: g.Topic, Group: addr.Group, Holder: holder})
	}
	return nil
}

// Unsubscribe undoes Subscribe; only the addresses are used. It deletes the
// automatic groups that have no holder or consumer left, and then the automatic topics
// without groups. It is idempotent.
//
// leads reports whether the caller still manages the session. If not, Unsubscribe changes nothing
// and returns rpc.ErrNotLeader, because another leader may have created the groups again.
func (s *Service) Unsubscribe(ctx context.Context, holder string, groups []SubscriptionGroup, leads func() bool) error {
	err := s.updateGroups(ctx, groups, func(ch *change) error {
		if !leads() { // checked after ch.state was read, so a change by a later leader conflicts with this change
			return rpc.ErrNotLeader
		}
		for _, sub := range groups {
			addr := sub.Address
			ch.rlock(lockTopic, addr.Topic)
			if g, ok := findGroup(ch.state, addr); ok && ch.state.Holds(g.Topic, addr.Group, holder) {
				ch.add(catalog.DropHolder{Topic: g.Topic, Group: addr.Group, Holder: holder})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}

	// Concurrent commands may have removed the other groups or holders.
	var topics []kernel.TopicID
	state := s.view.State()
	for _, sub := range groups {
		switch g, ok := findGroup(state, sub.Address); {
		case ok && g.unsubscribed(state):
			ctx, cancel := context.WithTimeout(ctx, syncTimeout)
			_ = s.ops(g).DeleteIdle(ctx) // on failure the leader does it in the background
			cancel()
		case g.topic != nil && unread(state, g.topic):
			topics = append(topics, g.topic.ID)
		}
	}
	if len(topics) == 0 {
		return nil
	}

	return s.updateGroups(ctx, groups, func(ch *change) error {
		for _, id := range topics {
			ch.dropIfUnread(id)
		}
		return nil
	})
}
