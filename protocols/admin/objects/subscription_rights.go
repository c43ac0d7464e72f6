package objects

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/access"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

// A user with MQTT rules may subscribe to any filter, and the rules then decide about each message. This file finds the
// subscriptions that get nothing, or only a part, for that reason.

const (
	// maxGuessedClients limits the levels of a topic that a route test takes for client IDs.
	maxGuessedClients = 16
	// maxNearestSubscriptions limits api.RouteTest.NearestSubscriptions.
	maxNearestSubscriptions = 5
)

// subscriberRights are the permissions of an MQTT client, as far as they can be known without its login.
type subscriberRights struct {
	*access.Rights
	complete bool // false if the login of an external identity may have given it more
}

// rightsOf returns the permissions of the user of an MQTT session. ok is false if they cannot be presumed.
func rightsOf(c *request.Caller, vhost, user, clientID string) (rights subscriberRights, ok bool) {
	tenant, ok := c.Broker.View.Tenant(vhost)
	id, complete, err := c.Broker.Presume(vhost, user, nil)
	if !ok || err != nil {
		return rights, false
	}
	if _, err := c.Broker.User(user); err != nil && id.Grant == nil {
		return rights, false
	}
	return subscriberRights{c.Broker.Topology.Probe(tenant, id, clientID, true).Rights(), complete}, true
}

// describeDenial describes why a subscriber may not read a topic or filter. It returns nothing if the subscriber's
// login may have given it the right: more roles could supply a missing permission, but could not lift a denial.
func describeDenial(c *request.Caller, rights subscriberRights, name, extent string) api.SubscriptionDenial {
	d := rights.MQTT(kernel.Read, name)
	isDenial := d.Rule.MQTT != nil && d.Rule.MQTT.Deny && !d.Rule.MQTT.Others
	if !rights.complete && !isDenial {
		return api.SubscriptionDenial{}
	}

	denial := api.SubscriptionDenial{Denied: extent}
	if c.HasRole(api.RoleAdministrator) {
		denial.Decision = d.Explain()
	}
	return denial
}

// markDeniedFilters marks the private subscriptions of a session that do not get all of their messages.
func markDeniedFilters(c *request.Caller, s *api.MQTTSession, subscriptions []api.MQTTSubscription) {
	rights, ok := rightsOf(c, s.VHost, s.User, s.ClientID)
	if !ok {
		return
	}
	for i := range subscriptions {
		switch sub := &subscriptions[i]; {
		case kernel.IsShare(sub.Filter) || rights.WholeDelivery(sub.Filter):
		case rights.complete && rights.NoDelivery(sub.Filter), !kernel.HasWildcard(sub.Filter):
			sub.SubscriptionDenial = describeDenial(c, rights, sub.Filter, api.DeniedAll)
		default:
			sub.SubscriptionDenial = describeDenial(c, rights, sub.Filter, api.DeniedSome)
		}
	}
}

// denialOfMessage says whether a subscription is denied a message that has the given topic names.
func denialOfMessage(c *request.Caller, vhost string, sub *api.RouteSubscriber, names []kernel.InboxName) api.SubscriptionDenial {
	rights, ok := rightsOf(c, vhost, sub.User, sub.ClientID)
	if !ok {
		return api.SubscriptionDenial{}
	}

	var denial api.SubscriptionDenial
	matches := session.Matcher(sub.Filter)
	for _, n := range names {
		if !matches(n.Name) {
			continue
		}
		if rights.Delivery(sub.Filter, n.Name) {
			return api.SubscriptionDenial{}
		}
		denial = describeDenial(c, rights, n.Name, api.DeniedAll)
	}
	return denial
}

// explainSubscriptions completes the subscriptions of a route test for a message with the given topic names. It marks
// those that are denied the message, and adds the ones of the client in question that routing has not found: those
// that a rule has narrowed to other topics, and, if nothing matches, those with the most similar filters.
func explainSubscriptions(c *request.Caller, req *api.TestRouteRequest, names []kernel.InboxName, info *api.RouteTest) {
	for i := range info.Subscriptions {
		sub := &info.Subscriptions[i]
		sub.SubscriptionDenial = denialOfMessage(c, req.VHost, sub, names)
	}
	if len(names) == 0 {
		return
	}

	topic := names[0].Name
	var others []api.RouteSubscriber
	for _, sub := range subscriptionsInQuestion(c, req, topic) {
		isListed := slices.ContainsFunc(info.Subscriptions, func(listed api.RouteSubscriber) bool {
			return listed.ClientID == sub.ClientID && listed.Filter == sub.Filter
		})
		if isListed {
			continue
		}
		if !session.Matcher(topicFilterOf(sub.Filter))(topic) {
			others = append(others, sub)
			continue
		}
		if kernel.IsShare(sub.Filter) { // its share group is among the destinations
			if req.ClientID != "" && len(info.Subscriptions) < maxProbeSubscribers {
				info.Subscriptions = append(info.Subscriptions, sub)
			}
			continue
		}

		sub.SubscriptionDenial = denialOfMessage(c, req.VHost, &sub, names[:1])
		if sub.Denied != "" && len(info.Subscriptions) < maxProbeSubscribers {
			info.Subscriptions = append(info.Subscriptions, sub)
		}
	}

	if req.ClientID == "" && len(info.Destinations) == 0 {
		others = withSharedSubscriptions(c, req.VHost, topic, others)
	}
	if len(info.Subscriptions) == 0 {
		info.NearestSubscriptions = nearestSubscriptions(others, topic)
	}
}

// withSharedSubscriptions adds to a list those shared subscriptions of a tenant that do not match a topic, and that the list
// lacks. They belong to no single client.
func withSharedSubscriptions(c *request.Caller, vhost, topic string, list []api.RouteSubscriber) []api.RouteSubscriber {
	isListed := map[string]bool{}
	for i := range list {
		isListed[list[i].Filter] = true
	}

	for _, g := range shareGroups(c, vhost) {
		isSubscription := g.Address.Kind != kernel.Plain && !g.Address.IsPrivate() && kernel.IsShare(g.Name)
		if isSubscription && !isListed[g.Name] && !session.Matcher(g.Address.Topic)(topic) {
			list = append(list, api.RouteSubscriber{Filter: g.Name, Storage: "share"})
		}
	}
	return list
}

// topicFilterOf returns a subscription's filter without the prefix that makes it a shared one.
func topicFilterOf(filter string) string {
	if share, _, err := kernel.ParseShare("", filter); err == nil {
		return share.Topic
	}
	return filter
}

// subscriptionsInQuestion returns the subscriptions of the client that a route test names. If it names none,
// the topic's levels are taken for client IDs, because a device's topics usually contain its ID.
func subscriptionsInQuestion(c *request.Caller, req *api.TestRouteRequest, topic string) (list []api.RouteSubscriber) {
	clientIDs := []string{req.ClientID}
	if req.ClientID == "" {
		clientIDs = slices.Compact(slices.Sorted(slices.Values(strings.SplitN(topic, "/", maxGuessedClients))))
	}

	var sessions []status.Session
	for _, id := range clientIDs {
		if s, ok := c.Status.Session(req.VHost, id); ok && kernel.CheckClientID(id) == nil {
			sessions = append(sessions, s)
		}
	}
	c.Status.DescribeSessions(c.Ctx, sessions, true)

	for i := range sessions {
		s := &sessions[i]
		if !canSeeSession(c, s) {
			continue
		}
		for _, sub := range s.Description.GetSubscriptions() {
			storage := "memory"
			switch {
			case kernel.IsShare(string(sub.Filter)):
				storage = "share"
			case sub.Group != nil:
				continue
			case sub.Inbox:
				storage = "session"
			}
			list = append(list, api.RouteSubscriber{
				ClientID:  s.ClientID,
				User:      string(s.Description.Owner),
				Filter:    string(sub.Filter),
				QoS:       sub.Qos,
				Storage:   storage,
				Connected: s.Description.Connection != 0,
			})
		}
	}
	return list
}

// filterDistance is keyDistance for a filter and a topic name.
func filterDistance(filter, topic string) int {
	return keyDistance(topicFilterOf(filter), kernel.KeyOfName(topic[:min(len(topic), maxComparedKey)]))
}

// nearestSubscriptions returns the subscriptions whose filters are most similar to a topic, in that order.
func nearestSubscriptions(list []api.RouteSubscriber, topic string) []api.RouteSubscriber {
	distances := make(map[string]int, len(list))
	for i := range list {
		distances[list[i].Filter] = filterDistance(list[i].Filter, topic)
	}
	slices.SortStableFunc(list, func(a, b api.RouteSubscriber) int {
		return cmp.Compare(distances[a.Filter], distances[b.Filter])
	})
	return list[:min(len(list), maxNearestSubscriptions)]
}

// dropFartherBindings removes the nearest bindings of a route test that are less similar to the topic than its nearest
// subscription, because they would lead away from the likely cause.
func dropFartherBindings(info *api.RouteTest, names []kernel.InboxName) {
	if len(info.NearestSubscriptions) == 0 {
		return
	}
	topic := names[0].Name
	best := filterDistance(info.NearestSubscriptions[0].Filter, topic)
	info.Nearest = slices.DeleteFunc(info.Nearest, func(b api.RouteStep) bool { return filterDistance(b.Key, topic) > best })
}
