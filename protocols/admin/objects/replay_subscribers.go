package objects

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	publishing "github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/amqpmessage"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// The subscribers of a replay depend on the topic of each copy, so they are found from a sample of the messages.
const (
	maxSampledAddresses = 500
	maxSampleTime       = 2 * time.Second
	// maxNamedSubscribers limits the clients, and also the shared subscriptions, that a preview names.
	maxNamedSubscribers = 20
)

// copyAddress is where a replay publishes a copy: to an MQTT topic, or else to an exchange with a key.
type copyAddress struct{ topic, exchange, key string }

// replaySubscribers names MQTT clients and shared subscriptions that the copies of a replay can reach, and that the caller
// may see. The list may be incomplete, so checkReplayTarget also says whether there can be any.
func replaySubscribers(c *request.Caller, req *api.ReplayRequest, target *shovel.Endpoint) []string {
	addresses := map[copyAddress]bool{}
	if target.Protocol == shovel.Kafka { // a topic also feeds the subscribers to its name
		addresses[copyAddress{key: target.Topic}] = true
	} else if target.Exchange != nil {
		if x, err := exchange(c, target.Tenant, *target.Exchange); err == nil && leadsToMQTT(c, x) {
			addresses = sampleAddresses(c, req, x.Name)
		}
	}

	reached := &publishing.Explanation{}
	var shared, clients []string
	for to := range addresses {
		probe := publishing.Probe{Name: to.topic, Exchange: to.exchange, Key: to.key, Record: &kernel.Record{Key: []byte(to.topic)}}
		if to.topic == "" {
			probe.Record, probe.Options, _ = amqpmessage.FromJSON(to.exchange, to.key, nil, nil, "") // it has no properties
		}
		x, err := c.Broker.Publish.Explain(target.Tenant, probe)
		if err != nil {
			continue
		}

		reached.Names = append(reached.Names, x.Names...)
		for _, inbox := range x.Inboxes {
			if !slices.Contains(reached.Inboxes, inbox) {
				reached.Inboxes = append(reached.Inboxes, inbox)
			}
		}
		for _, d := range probeDestinations(c, x) {
			if d.Kind == "share" && d.Via == "filter" {
				shared = append(shared, fmt.Sprintf("shared subscription '%s'", d.Name))
			}
		}
	}

	query := &sessionpb.SubscribersRequest{Tenant: []byte(target.Tenant), User: []byte(visibleUser(c)), Limit: maxProbeSubscribers}
	for _, sub := range c.Status.Subscribers(c.Ctx, reached, query).Subscribers {
		clients = append(clients, fmt.Sprintf("MQTT client '%s'", sub.ClientId))
	}
	return append(firstDistinct(clients, "other MQTT clients"), firstDistinct(shared, "other shared subscriptions")...)
}

// firstDistinct returns up to maxNamedSubscribers of the sorted names, followed by others if there are more.
func firstDistinct(names []string, others string) []string {
	slices.Sort(names)
	names = slices.Compact(names)
	if len(names) > maxNamedSubscribers {
		return append(names[:maxNamedSubscribers], others)
	}
	return names
}

// sampleAddresses returns the addresses that the first copies of a replay get at an exchange. A failure ends the sample.
func sampleAddresses(c *request.Caller, req *api.ReplayRequest, exchange string) map[copyAddress]bool {
	if key := req.Body.Key; key != nil {
		return map[copyAddress]bool{{exchange: exchange, key: *key}: true}
	}

	addresses := map[copyAddress]bool{}
	query := &api.SearchRequest{Conditions: req.Conditions}
	query.ByArrival = req.ByArrival
	source, err := logAddress(c, req.LogPath)
	if err != nil {
		return nil
	}

	_ = c.WithConn(source.Tenant, func(conn *broker.Conn) error {
		b, err := c.Status.Browse(conn.Client, source)
		for end := time.Now().Add(maxSampleTime); err == nil && len(addresses) < maxSampledAddresses && time.Now().Before(end); {
			result, err := search(c, b, query, browseLimits{count: maxBrowseCount})
			if err != nil {
				return err
			}
			for i := range result.Matches {
				m := describeBrowsed(c, &result.Matches[i].Record, source.Topic, 0, 0)
				to := copyAddress{exchange: exchange, key: cmp.Or(m.RoutingKey, source.Topic)}
				if m.Protocol == "mqtt" && exchange == kernel.ExchangeTopic {
					to = copyAddress{topic: m.MQTTTopic}
				}
				addresses[to] = true
			}
			if result.Done {
				break
			}
			query.Cursor = fmt.Sprintf("%d:%d:%d", result.Next.Partition, result.Next.Offset, result.Next.End)
		}
		return err
	})
	return addresses
}
