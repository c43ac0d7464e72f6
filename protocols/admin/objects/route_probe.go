package objects

import (
	"encoding/json"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	publishing "github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
)

const (
	// maxProbeRows limits each of the lists of steps and destinations in an api.RouteTest.
	maxProbeRows = 500
	// maxProbeSubscribers limits the subscriptions in an api.RouteTest.
	maxProbeSubscribers = 100
	// maxProbeHeaders limits the parameter headers, in bytes.
	maxProbeHeaders = 16 << 10
)

func describeSkip(c *request.Caller, skip publishing.ExplainedSkip) api.RouteSkip {
	info := api.RouteSkip{Name: skip.Name, Reason: skip.Reason, Advice: skip.Advice}
	if skip.Decision != nil && c.HasRole(api.RoleAdministrator) {
		info.Decision = skip.Decision.Explain()
	}
	return info
}

// testRoute reports where a message would go, without publishing it. It reveals no more than the listings do: all
// bindings and queues of the virtual host, and without the monitoring tag only the user's own subscriptions.
func testRoute(c *request.Caller, req *api.TestRouteRequest) (*api.RouteTest, error) {
	probe, err := newProbe(c, req)
	if err != nil {
		return nil, err
	}

	id, complete, err := presumePublisher(c, req)
	if err != nil {
		return nil, err
	}
	probe.Grant = id.Grant

	x, err := c.Broker.Publish.Explain(req.VHost, probe)
	if err != nil {
		return nil, err
	}
	// The roles of an external identity are known only at its login, so this refusal may be wrong.
	if x.Refused != "" && !complete {
		x.Refused += " " + request.AskForRoles
	}

	info := api.RouteTest{
		Steps:         []api.RouteStep{},
		Destinations:  probeDestinations(c, x),
		Subscriptions: []api.RouteSubscriber{},
	}
	info.Refused, info.Skipped = x.Refused, []api.RouteSkip{}
	for _, skip := range x.Skipped[:min(len(x.Skipped), maxProbeRows)] {
		info.Skipped = append(info.Skipped, describeSkip(c, skip))
	}
	info.Incomplete = max(len(x.Steps), len(info.Destinations), len(x.Skipped)) > maxProbeRows
	info.Destinations = info.Destinations[:min(len(info.Destinations), maxProbeRows)]

	for _, step := range x.Steps[:min(len(x.Steps), maxProbeRows)] {
		info.Steps = append(info.Steps, describeStep(step.Binding, step.Alternate))
	}

	x.Names = x.Names[:min(len(x.Names), maxProbeRows)]
	list := c.Status.Subscribers(c.Ctx, x, &sessionpb.SubscribersRequest{
		Tenant:   []byte(req.VHost),
		User:     []byte(visibleUser(c)),
		ClientId: []byte(req.ClientID),
		Limit:    maxProbeSubscribers,
	})
	info.Incomplete = info.Incomplete || list.Incomplete

	for _, sub := range list.Subscribers {
		storage := "memory"
		if sub.Stored {
			storage = "session"
		}
		info.Subscriptions = append(info.Subscriptions, api.RouteSubscriber{
			ClientID:  string(sub.ClientId),
			User:      string(sub.User),
			Filter:    string(sub.Filter),
			QoS:       sub.Qos,
			Storage:   storage,
			Connected: sub.Connected,
		})
	}

	explainSubscriptions(c, req, x.Names, &info)

	// The log of an exchange stores a message whether or not a binding matches. A queue that is skipped has matched.
	isRouted := slices.ContainsFunc(info.Destinations, func(d api.RouteDestination) bool { return d.Kind != "exchange_log" })
	if !isRouted && len(x.Skipped) == 0 && len(info.Subscriptions) == 0 && x.Refused == "" {
		info.Nearest = nearestBindings(c, req.VHost, &probe, x)
		dropFartherBindings(&info, x.Names)
	}
	return &info, nil
}

func describeStep(step kernel.Binding, isAlternate bool) api.RouteStep {
	kind := "queue"
	if step.ToExchange {
		kind = "exchange"
	}
	return api.RouteStep{
		Source:      step.Exchange,
		Destination: step.Queue,
		Type:        kind,
		Key:         step.Key,
		Arguments:   fieldtable.ObjectOf(step.Arguments),
		Alternate:   isAlternate,
	}
}

// presumePublisher returns the identity whose permissions a route test uses. If the test names the caller and no roles,
// that is the caller's actual login. Otherwise users.Manager.Presume derives the identity, and complete is false if its
// roles are unknown.
func presumePublisher(c *request.Caller, req *api.TestRouteRequest) (id kernel.Identity, complete bool, err error) {
	switch {
	case len(req.Roles) > 0 && !c.HasRole(api.RoleAdministrator):
		return id, false, c.DenyTag(kernel.TagAdministrator, "Only an administrator may test the permissions of roles")
	case len(req.Roles) == 0 && req.User == c.User.Name:
		return c.User.Identity(req.VHost), true, nil
	}
	return c.Broker.Presume(req.VHost, req.User, req.Roles)
}

// newProbe returns the message that the parameters describe.
func newProbe(c *request.Caller, req *api.TestRouteRequest) (p publishing.Probe, err error) {
	if (req.MQTTTopic != nil) == (req.Exchange != nil || req.RoutingKey != nil) {
		return p, rest.BadRequest("give either mqtt_topic, or exchange and routing_key")
	}

	p = publishing.Probe{
		Name:     request.ValueOf(req.MQTTTopic),
		Exchange: definitions.ExchangeName(request.ValueOf(req.Exchange)),
		Key:      request.ValueOf(req.RoutingKey),
	}
	if req.MQTTTopic != nil && (kernel.CheckFilter(p.Name) != nil || kernel.HasWildcard(p.Name)) {
		return p, rest.BadRequest("mqtt_topic must be a topic name without wildcards")
	}

	p.User, p.ClientID = req.User, req.PublisherID
	if p.User != "" && p.User != c.User.Name && !c.HasRole(api.RoleAdministrator) {
		return p, c.DenyTag(kernel.TagAdministrator, "Only an administrator may test the permissions of another user")
	}

	headers := fieldtable.Object{}
	if text := req.Headers; text != "" && (len(text) > maxProbeHeaders || json.Unmarshal([]byte(text), &headers) != nil) {
		return p, rest.BadRequest("headers must be a JSON object of at most 16 KiB")
	}
	if p.Name == "" {
		p.Record, p.Options, err = amqpmessage.FromJSON(p.Exchange, p.Key,
			map[string]any{"headers": map[string]any(headers)}, nil, c.BareName())
		return p, err
	}

	p.Record = &kernel.Record{Key: []byte(p.Name)}
	for name, value := range headers { // user properties are texts
		text, ok := value.(string)
		if !ok {
			raw, _ := json.Marshal(value) // it was decoded from JSON
			text = string(raw)
		}
		p.Record.Headers = append(p.Record.Headers, kernel.Header{Key: kernel.HeaderUser + name, Value: []byte(text)})
	}
	return p, nil
}

// probeDestinations lists the queues, topics, share groups and exchange logs of x. It stops soon
// after maxProbeRows.
func probeDestinations(c *request.Caller, x *publishing.Explanation) []api.RouteDestination {
	list := []api.RouteDestination{}
	for _, l := range x.Logs {
		list = append(list, api.RouteDestination{Kind: "exchange_log", Name: l.Topic, Via: l.Exchange, Withheld: l.Withheld})
	}

	// A topic is reached either by a binding or by its own name. Only the steps of the route tell which.
	bound := map[string]bool{}
	for _, step := range x.Steps {
		bound[step.Queue] = bound[step.Queue] || !step.ToExchange
	}

	for _, t := range x.Topics {
		if len(list) > maxProbeRows {
			break
		}

		via := "filter"
		if t.Kind == kernel.Plain {
			via = "name"
			if bound[t.Name] {
				via = "binding"
			}
		}

		groups := c.Status.ShareGroupsOfTopic(t.Tenant, t.Name)
		// The rows of one topic begin with its queue, if it has one, and go on with its other share groups.
		first := len(list)
		for _, g := range groups {
			switch {
			case g.Topic.ID != t.ID || g.Address.IsPrivate():
			case g.Address.IsOwn():
				list = slices.Insert(list, first, api.RouteDestination{Kind: "queue", Name: g.Name, Via: via})
			default:
				list = append(list, api.RouteDestination{Kind: "share", Name: g.Name, Via: via})
			}
		}
		// A plain topic stores the message even if it is not a queue, so it gets a row of its own.
		if t.Kind == kernel.Plain && (len(list) == first || list[first].Kind != "queue") {
			list = slices.Insert(list, first, api.RouteDestination{Kind: "topic", Name: t.Name, Via: via})
		}
	}
	return list
}
