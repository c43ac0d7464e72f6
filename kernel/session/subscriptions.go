package session

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/kernel/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// A subscription is stored before its share group is created, and deleted after the group is
// released. A failure in between leaves a subscription without a group, which the next attach
// repairs, and never a group without a subscription.

// subscriptions reads the session's subscriptions.
func (r *record) subscriptions() (list []*sessionpb.Subscription, err error) {
	if r.Subscriptions == 0 {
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
	for i, sub := range subs {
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

// replace stores next[i] in place of old[i]. Either may be nil.
func (r *record) replace(old, next []*sessionpb.Subscription) error {
	var puts []kernel.KV
	for i := range old {
		switch {
		case proto.Equal(old[i], next[i]):
		case next[i] == nil:
			r.Subscriptions--
			puts = append(puts, kernel.KV{Key: r.subscriptionKey(old[i].Filter)})
		default:
			if old[i] == nil {
				r.Subscriptions++
			}
			puts = append(puts, encode(r.subscriptionKey(next[i].Filter), next[i]))
		}
	}
	r.dropResumeState() // the holder has read it
	return r.commit(puts...)
}

// Subscribe implements sessionpb.ManagerServer.
func (m *manager) Subscribe(ctx context.Context, req *sessionpb.SubscribeRequest) (*sessionpb.SubscribeResponse, error) {
	r, err := m.lockHeld(ctx, req.Holder)
	if err != nil {
		return nil, err
	}
	defer r.finishLater()
	subs := req.Subscriptions
	old, err := r.lookup(subs)
	if err != nil {
		return nil, err
	}
	var replaced []*sessionpb.Subscription
	for i, sub := range subs {
		if old[i].GetGrouped() && (!sub.Grouped || sub.Kind != old[i].Kind) {
			replaced = append(replaced, old[i])
			r.reportLostBacklog(old[i])
		}
	}
	if err := r.release(replaced); err != nil {
		return nil, err
	}
	if err := r.replace(old, subs); err != nil {
		return nil, err
	}
	res, kept := &sessionpb.SubscribeResponse{Errors: make(map[uint32]*kernelpb.Error)}, slices.Clone(subs)
	for i, err := range r.acquire(subs) {
		switch {
		case kernel.Unserved(err) || m.ctx.Err() != nil:
			return nil, cmp.Or(m.ctx.Err(), err) // the group may exist, so the subscription stays
		case err != nil:
			res.Errors[uint32(i)], kept[i] = kernelpb.NewError(err), old[i]
		}
	}
	return res, r.replace(subs, kept)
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
	if err == nil {
		err = r.replace(old, make([]*sessionpb.Subscription, len(old)))
	}
	return &kernelpb.Empty{}, err
}

func (r *record) reportLostBacklog(sub *sessionpb.Subscription) {
	if !kernel.IsShare(string(sub.Filter)) {
		r.m.cfg.Logger.Warn().Str("client", r.clientID).Bytes("filter", sub.Filter).
			Msg("subscriber lost read permission on the queue or topic of the same name; any backlog is discarded")
	}
}

// acquire creates or holds the share groups of subs, and returns an error for each subscription.
func (r *record) acquire(subs []*sessionpb.Subscription) []error {
	errs := r.m.cfg.Topology.Subscribe(r.m.ctx, r.clientID, r.shareGroups(subs))
	all := make([]error, len(subs))
	for i, sub := range subs {
		if sub.Grouped {
			all[i], errs = errs[0], errs[1:]
		}
	}
	return all
}

// release undoes acquire. subs may contain nil.
func (r *record) release(subs []*sessionpb.Subscription) error {
	for groups := range slices.Chunk(r.shareGroups(subs), roundWidth) {
		if err := r.m.cfg.Topology.Unsubscribe(r.m.ctx, r.clientID, groups, r.m.leader.HasLease); err != nil {
			return err
		}
	}
	return nil
}

func (r *record) shareGroups(subs []*sessionpb.Subscription) (groups []topology.SubscriptionGroup) {
	for _, sub := range subs {
		if sub.GetGrouped() {
			groups = append(groups, topology.SubscriptionGroup{Address: r.address(sub), Create: mayCreate(string(sub.Filter)), Isolated: sub.Isolated})
		}
	}
	return groups
}
