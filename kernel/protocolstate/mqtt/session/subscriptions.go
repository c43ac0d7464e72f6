package session

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/inbox"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// The private subscriptions of a persistent session are in its inbox. The manager stores the others
// itself. A shared subscription is stored before its share group is created, and deleted after the
// group is released. A failure in between leaves a subscription without a group, which the next
// attach repairs, and never a group without a subscription.

// subscriptions reads all the session's subscriptions.
func (r *record) subscriptions() ([]*sessionpb.Subscription, error) {
	list, err := r.ownSubscriptions()
	if err != nil || r.InboxSubscriptions == 0 {
		return list, err
	}
	private, err := r.m.inboxes.Subscriptions(r.inbox())
	return appendInbox(list, private), err
}

// appendInbox appends the subscriptions of an inbox.
func appendInbox(list []*sessionpb.Subscription, subs []inbox.Subscription) []*sessionpb.Subscription {
	list = slices.Grow(list, len(subs))
	for _, s := range subs {
		kind := kernel.Filter
		if s.Linked {
			kind = kernel.Linked
		}
		list = append(list, &sessionpb.Subscription{
			Filter:     []byte(s.Filter),
			Qos:        uint32(s.QoS),
			Options:    uint32(s.Options),
			Identifier: s.Identifier,
			Kind:       uint32(kind),
			Number:     s.Number,
			Inbox:      true,
			Scope:      []byte(s.Scope),
		})
	}
	return list
}

// ownSubscriptions reads the subscriptions that are not in the inbox.
func (r *record) ownSubscriptions() (list []*sessionpb.Subscription, err error) {
	if r.Subscriptions == r.InboxSubscriptions {
		return nil, nil
	}
	err = r.iterate(r.subscriptionKey(nil), func(key, value []byte) error {
		list = append(list, &sessionpb.Subscription{})
		return decode(key, value, list[len(list)-1])
	})
	return list, err
}

// lookup returns the stored subscriptions with the filters of subs, nil for each that is missing.
func (r *record) lookup(subs []*sessionpb.Subscription) ([]*sessionpb.Subscription, error) {
	stored := make([]*sessionpb.Subscription, len(subs))
	if r.InboxSubscriptions > 0 {
		private, err := r.m.inboxes.Subscriptions(r.inbox())
		if err != nil {
			return nil, err
		}

		wanted := make(map[string]int, len(subs))
		for i, sub := range subs {
			wanted[string(sub.Filter)] = i
		}

		for j := range private {
			if i, ok := wanted[private[j].Filter]; ok {
				stored[i] = appendInbox(nil, private[j:j+1])[0]
			}
		}
	}

	for i, sub := range subs {
		if stored[i] != nil || sub.Inbox || r.Subscriptions == r.InboxSubscriptions {
			continue
		}

		key := r.subscriptionKey(sub.Filter)
		value, err := r.get(key)
		if value != nil {
			stored[i] = &sessionpb.Subscription{}
			err = decode(key, value, stored[i])
		}
		if err != nil {
			return nil, err
		}
	}
	return stored, nil
}

// replace counts next[i] in place of old[i], and returns the writes for those that are not in the
// inbox. Either may be nil.
func (r *record) replace(old, next []*sessionpb.Subscription) (puts []kernel.KV) {
	for i := range old {
		sub := cmp.Or(next[i], old[i])
		if old[i] == next[i] {
			continue
		}

		if old[i] == nil {
			r.Subscriptions++
		} else if next[i] == nil {
			r.Subscriptions--
		}

		switch {
		case sub.Inbox && old[i] == nil:
			r.InboxSubscriptions++
		case sub.Inbox && next[i] == nil:
			r.InboxSubscriptions--
		case sub.Inbox, proto.Equal(old[i], next[i]):
		case next[i] == nil:
			puts = append(puts, kernel.KV{Key: r.subscriptionKey(sub.Filter)})
		default:
			puts = append(puts, encode(r.subscriptionKey(sub.Filter), sub))
		}
	}
	r.dropResumeState() // the holder has read it
	return puts
}

// Subscribe implements sessionpb.ManagerServer.
func (m *manager) Subscribe(ctx context.Context, req *sessionpb.SubscribeRequest) (*sessionpb.SubscribeResponse, error) {
	r, err := m.lockHeld(ctx, req.Holder)
	if err != nil {
		return nil, err
	}
	defer r.finishLater()

	old, err := r.lookup(req.Subscriptions)
	if err != nil {
		return nil, err
	}

	res := &sessionpb.SubscribeResponse{Numbers: make([]int32, len(old))}
	subs, err := r.withinQuotas(ctx, old, req.Subscriptions, res)
	if err != nil {
		return nil, err
	}

	var replaced []*sessionpb.Subscription
	for i, sub := range subs {
		if old[i].GetGrouped() && sub.Kind != old[i].Kind {
			replaced = append(replaced, old[i])
		}
	}

	if err := r.release(replaced); err != nil {
		return nil, err
	}
	if err := r.storeSubscriptions(old, subs, res); err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(subs, (*sessionpb.Subscription).GetGrouped) {
		return res, nil
	}

	kept := slices.Clone(subs)
	for i, err := range r.acquire(subs) {
		switch {
		case kernel.UnavailableOrUnknown(err) || m.ctx.Err() != nil:
			return nil, cmp.Or(m.ctx.Err(), err) // the group may exist, so the subscription stays
		case err != nil:
			refuse(res, i, err)
			kept[i] = old[i]
		}
	}
	return res, r.commit(r.replace(subs, kept)...)
}

func refuse(res *sessionpb.SubscribeResponse, index int, err error) {
	if res.Errors == nil {
		res.Errors = make(map[uint32]*kernelpb.Error)
	}
	res.Errors[uint32(index)] = kernelpb.NewError(err)
}

// withinQuotas returns subs with nil for the new ones that the limits of the tenant or user refuse,
// and puts their errors in res.
func (r *record) withinQuotas(
	ctx context.Context,
	old, subs []*sessionpb.Subscription,
	res *sessionpb.SubscribeResponse,
) ([]*sessionpb.Subscription, error) {
	var added []int
	for i := range old {
		if old[i] == nil {
			added = append(added, i)
		}
	}
	if len(added) == 0 {
		return subs, nil
	}

	admitted, err := r.admit(ctx, resourceSubscriptions, string(r.Owner), int64(len(added)))
	if kernel.CodeOf(err) != kernel.CodeLimit {
		return subs, err
	}

	subs = slices.Clone(subs)
	for _, i := range added[admitted:] {
		subs[i] = nil
		refuse(res, i, err)
	}
	return subs, nil
}

// storeSubscriptions stores subs in place of old with one commit, and describes those of the inbox
// in res.
func (r *record) storeSubscriptions(old, subs []*sessionpb.Subscription, res *sessionpb.SubscribeResponse) error {
	var private []inbox.Subscription
	for i, sub := range subs {
		if !sub.GetInbox() {
			continue
		}

		linked := kernel.TopicKind(sub.Kind) == kernel.Linked
		if private == nil {
			private = make([]inbox.Subscription, 0, len(subs)-i)
		}
		private = append(private, inbox.Subscription{Subscription: sub.Kernel(), Linked: linked, Scope: string(sub.Scope)})
		if !linked && old[i] != nil && kernel.TopicKind(old[i].Kind) == kernel.Linked {
			r.m.cfg.Logger.Warn().Str("client", r.clientID).Bytes("filter", sub.Filter).
				Msg(
					"subscriber lost read permission on the queue or topic of the same name; " +
						"queued messages from there are discarded")
		}
	}

	puts := r.replace(old, subs)
	if len(private) == 0 {
		return r.commit(puts...)
	}

	// The record is written in the inbox's commit, so that a crash cannot leave the two in disagreement.
	var state inbox.State
	err := r.commitWith(func(extraWrites []kernel.KV) (err error) {
		state, err = r.m.inboxes.Subscribe(r.m.ctx, r.inbox(), r.Epoch, private, extraWrites)
		return err
	}, puts)
	if err != nil {
		return err
	}

	res.InboxTopic = state.Topic[:]
	res.InboxRevision = state.Revision
	// The inbox returns only the private subscriptions, in the order in which it got them.
	numbered := state.Subscriptions
	for i, sub := range subs {
		if sub.GetInbox() {
			res.Numbers[i] = numbered[0].Number
			numbered = numbered[1:]
		}
	}
	return nil
}

// Unsubscribe implements sessionpb.ManagerServer.
func (m *manager) Unsubscribe(ctx context.Context, req *sessionpb.SubscribeRequest) (*kernelpb.Empty, error) {
	r, err := m.lockHeld(ctx, req.Holder)
	if err != nil {
		return nil, err
	}
	defer r.finishLater()

	old, err := r.lookup(req.Subscriptions)
	if err == nil {
		err = r.release(old)
	}
	if err != nil {
		return nil, err
	}

	var private []string
	for _, sub := range old {
		if sub.GetInbox() {
			private = append(private, string(sub.Filter))
		}
	}

	puts := r.replace(old, make([]*sessionpb.Subscription, len(old)))
	if len(private) == 0 {
		return &kernelpb.Empty{}, r.commit(puts...)
	}
	return &kernelpb.Empty{}, r.commitWith(func(extraWrites []kernel.KV) error {
		return m.inboxes.Unsubscribe(m.ctx, r.inbox(), private, extraWrites)
	}, puts)
}

// acquire creates or holds the share groups of subs, and returns an error for each subscription.
func (r *record) acquire(subs []*sessionpb.Subscription) []error {
	errs := r.m.cfg.Topology.Subscribe(r.m.ctx, r.clientID, r.shareGroups(subs))
	all := make([]error, len(subs))
	for i, sub := range subs {
		if sub.GetGrouped() {
			all[i], errs = errs[0], errs[1:]
		}
	}
	return all
}

// release undoes acquire. subs may contain nil.
func (r *record) release(subs []*sessionpb.Subscription) error {
	leads := func() bool { return r.m.leader.AwaitLease(r.m.ctx) == nil }
	for groups := range slices.Chunk(r.shareGroups(subs), roundWidth) {
		if err := r.m.cfg.Topology.Unsubscribe(r.m.ctx, r.clientID, groups, leads); err != nil {
			return err
		}
	}
	return nil
}

func (r *record) shareGroups(subs []*sessionpb.Subscription) (groups []topology.SubscriptionGroup) {
	for _, sub := range subs {
		if sub.GetGrouped() {
			groups = append(groups, topology.SubscriptionGroup{
				Address:  r.address(sub),
				Create:   mayCreate(string(sub.Filter)),
				Isolated: sub.Isolated,
			})
		}
	}
	return groups
}
