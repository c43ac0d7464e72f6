package admin

import (
	"encoding/json"
	"net/url"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	publishing "github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/amqpmessage"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

const (
	// maxProbeRows limits each of the lists of steps and destinations in a routeTestInfo.
	maxProbeRows = 500
	// maxProbeSubscribers limits its subscriptions.
	maxProbeSubscribers = 100
	// maxProbeHeaders limits the parameter headers, in bytes.
	maxProbeHeaders = 16 << 10
)

// routeTestInfo is the response of GET /api/route-test/{vhost}.
type routeTestInfo struct {
	Steps         []routeStepInfo        `json:"steps"`
	Destinations  []routeDestinationInfo `json:"destinations"`
	Subscriptions []routeSubscriberInfo  `json:"subscriptions"`
	Skipped       []routeSkipInfo        `json:"skipped"`
	// Refused says why the user's publish would fail.
	Refused string `json:"refused,omitempty"`
	// Incomplete is set if a list was cut short, or a node did not answer.
	Incomplete bool `json:"incomplete"`
}

// routeSkipInfo is a destination that the message is kept from.
type routeSkipInfo struct {
	Name   string `json:"name"`
	Reason string `json:"reason"`
	Advice string `json:"advice"`
	// Decision names the missing permission and the rule. Only administrators get it, because the rule may be
	// another user's.
	Decision string `json:"decision,omitempty"`
}

func (c *call) describeSkip(skip publishing.ExplainedSkip) routeSkipInfo {
	info := routeSkipInfo{Name: skip.Name, Reason: skip.Reason, Advice: skip.Advice}
	if skip.Decision != nil && c.hasRole(roleAdministrator) {
		info.Decision = skip.Decision.Explain()
	}
	return info
}

// routeStepInfo is a binding that the message follows, or the way to an alternate exchange.
type routeStepInfo struct {
	Source      string         `json:"source"`
	Destination string         `json:"destination"`
	Type        string         `json:"destination_type"`
	Key         string         `json:"routing_key"`
	Arguments   map[string]any `json:"arguments"`
	Alternate   bool           `json:"alternate,omitempty"`
}

// routeDestinationInfo is a place that would store the message.
type routeDestinationInfo struct {
	Kind string `json:"kind"` // queue, topic, share or exchange_log
	Name string `json:"name"`
	// Via is binding, name, filter, or for an exchange log the name of its exchange.
	Via      string `json:"via"`
	Withheld bool   `json:"withheld,omitempty"` // the user of the exchange log may not read the message
}

// routeSubscriberInfo is a private MQTT subscription that would get the message.
type routeSubscriberInfo struct {
	ClientID  string `json:"client_id"`
	User      string `json:"user"`
	Filter    string `json:"filter"`
	QoS       uint32 `json:"qos"`
	Storage   string `json:"storage"` // session or memory
	Connected bool   `json:"connected"`
}

// testRoute is GET /api/route-test/{vhost}. It shows no more than the listings do: all bindings
// and queues of the virtual host, and without the monitoring tag only the user's own subscriptions.
func testRoute(c *call) error {
	vhost, q := c.args[0], c.r.URL.Query()
	probe, err := c.newProbe(q)
	if err != nil {
		return err
	}

	x, err := c.s.broker.Publish.Explain(vhost, probe)
	if err != nil {
		return err
	}

	info := routeTestInfo{Steps: []routeStepInfo{}, Destinations: c.probeDestinations(x), Subscriptions: []routeSubscriberInfo{}}
	info.Refused, info.Skipped = x.Refused, []routeSkipInfo{}
	for _, skip := range x.Skipped[:min(len(x.Skipped), maxProbeRows)] {
		info.Skipped = append(info.Skipped, c.describeSkip(skip))
	}
	info.Incomplete = max(len(x.Steps), len(info.Destinations), len(x.Skipped)) > maxProbeRows
	info.Destinations = info.Destinations[:min(len(info.Destinations), maxProbeRows)]

	for _, step := range x.Steps[:min(len(x.Steps), maxProbeRows)] {
		kind := "queue"
		if step.ToExchange {
			kind = "exchange"
		}
		info.Steps = append(info.Steps, routeStepInfo{step.Exchange, step.Queue, kind, step.Key, fieldtable.ObjectOf(step.Arguments), step.Alternate})
	}

	x.Names = x.Names[:min(len(x.Names), maxProbeRows)]
	list := c.s.status.Subscribers(c.r.Context(), x, &sessionpb.SubscribersRequest{
		Tenant: []byte(vhost), User: []byte(c.visibleUser()), ClientId: []byte(q.Get("client_id")), Limit: maxProbeSubscribers,
	})
	info.Incomplete = info.Incomplete || list.Incomplete

	for _, sub := range list.Subscribers {
		storage := "memory"
		if sub.Stored {
			storage = "session"
		}
		info.Subscriptions = append(info.Subscriptions, routeSubscriberInfo{string(sub.ClientId), string(sub.User), string(sub.Filter), sub.Qos, storage, sub.Connected})
	}
	return c.writeJSON(info)
}

// newProbe returns the message that the parameters describe.
func (c *call) newProbe(q url.Values) (p publishing.Probe, err error) {
	if q.Has("mqtt_topic") == (q.Has("exchange") || q.Has("routing_key")) {
		return p, badRequest("give either mqtt_topic, or exchange and routing_key")
	}

	p = publishing.Probe{Name: q.Get("mqtt_topic"), Exchange: definitions.ExchangeName(q.Get("exchange")), Key: q.Get("routing_key")}
	if q.Has("mqtt_topic") && (kernel.CheckFilter(p.Name) != nil || kernel.HasWildcard(p.Name)) {
		return p, badRequest("mqtt_topic must be a topic name without wildcards")
	}

	p.User, p.ClientID = q.Get("user"), q.Get("publisher_id")
	if p.User != "" && p.User != c.user.Name && !c.hasRole(roleAdministrator) {
		return p, c.denyTag(kernel.TagAdministrator, "Only an administrator may test the permissions of another user")
	}

	headers := fieldtable.Object{}
	if text := q.Get("headers"); text != "" && (len(text) > maxProbeHeaders || json.Unmarshal([]byte(text), &headers) != nil) {
		return p, badRequest("headers must be a JSON object of at most 16 KiB")
	}
	if p.Name == "" {
		p.Record, p.Options, err = amqpmessage.FromJSON(p.Exchange, p.Key, map[string]any{"headers": map[string]any(headers)}, nil, c.bareName())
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
func (c *call) probeDestinations(x *publishing.Explanation) []routeDestinationInfo {
	list := []routeDestinationInfo{}
	for _, l := range x.Logs {
		list = append(list, routeDestinationInfo{Kind: "exchange_log", Name: l.Topic, Via: l.Exchange, Withheld: l.Withheld})
	}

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

		groups := c.s.status.ShareGroupsOfTopic(t.Tenant, t.Name)
		first := len(list)
		for _, g := range groups {
			switch {
			case g.Topic.ID != t.ID || g.Address.IsPrivate():
			case g.Address.IsOwn():
				list = slices.Insert(list, first, routeDestinationInfo{Kind: "queue", Name: g.Name, Via: via})
			default:
				list = append(list, routeDestinationInfo{Kind: "share", Name: g.Name, Via: via})
			}
		}
		if t.Kind == kernel.Plain && (len(list) == first || list[first].Kind != "queue") {
			list = slices.Insert(list, first, routeDestinationInfo{Kind: "topic", Name: t.Name, Via: via})
		}
	}
	return list
}
