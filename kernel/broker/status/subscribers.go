package status

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
)

// Subscribers lists the private MQTT subscriptions of all nodes that an explained message would
// reach, by client ID and filter. It sets req.Names. The list is also marked as incomplete if a node
// or leader did not answer.
func (s *Service) Subscribers(
	ctx context.Context,
	x *publish.Explanation,
	req *sessionpb.SubscribersRequest,
) *sessionpb.SubscriberList {
	if len(x.Names) == 0 {
		return &sessionpb.SubscriberList{}
	}

	for _, n := range x.Names {
		req.Names = append(req.Names, &sessionpb.TopicName{Name: []byte(n.Name), Plain: n.Plain})
	}
	type inbox struct {
		location kernel.Location
		list     *sessionpb.SubscriberList
	}
	inboxes := make([]inbox, len(x.Inboxes))
	for i, t := range x.Inboxes {
		inboxes[i].location = t.Location
	}

	askLeaders(inboxes, func(b *inbox) kernel.Location { return b.location }, func(loc kernel.Location, at []*inbox) bool {
		list, err := call(ctx, s, loc, req, s.listingAt(loc).Subscribers)
		if err != nil {
			list = &sessionpb.SubscriberList{Incomplete: true}
		}
		at[0].list = list // a tenant has one inbox in each data group
		return true
	})

	lists, missing := askProcesses(ctx, s, req, nil, s.process.Subscribers, statuspb.ProcessClient.Subscribers)
	for _, b := range inboxes {
		lists = append(lists, b.list)
	}

	all := &sessionpb.SubscriberList{Incomplete: len(missing) > 0}
	for _, list := range lists {
		all.Incomplete = all.Incomplete || list.GetIncomplete()
		for _, sub := range list.GetSubscribers() {
			all.Add(req, sub)
		}
	}

	slices.SortFunc(all.Subscribers, func(a, b *sessionpb.Subscriber) int {
		return cmp.Or(bytes.Compare(a.ClientId, b.ClientId), bytes.Compare(a.Filter, b.Filter))
	})
	return all
}

// Subscribers implements statuspb.ProcessServer.
func (s *processServer) Subscribers(_ context.Context, req *sessionpb.SubscribersRequest) (*sessionpb.SubscriberList, error) {
	list := &sessionpb.SubscriberList{}
	t, ok := s.s.cfg.View.Tenant(string(req.Tenant))
	if !ok {
		return list, nil
	}
	for _, s := range t.Table().LocalSubscriptions(req.KernelNames()) {
		sub := &sessionpb.Subscriber{
			ClientId:  []byte(s.Feed.Client),
			User:      []byte(s.Feed.User),
			Filter:    []byte(s.Filter),
			Qos:       uint32(s.QoS),
			Connected: true,
		}
		if !list.Add(req, sub) {
			break
		}
	}
	return list, nil
}
