package objects

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

func replayMessages(c *request.Caller, req *api.ReplayRequest) (*api.Replay, error) {
	body := &req.Body
	if (body.Queue == "") == (body.Exchange == nil) {
		return nil, rest.BadRequest("a replay needs either a queue or an exchange as its target")
	}
	if body.Count && !body.DryRun {
		return nil, rest.BadRequest("count needs dry_run; nothing was started")
	}
	if err := c.Broker.Topology.CheckFinalized("a replay"); err != nil { // an older node would run it as another shovel
		return nil, err
	}

	filter, err := parsePredicate(req.Conditions)
	if err != nil {
		return nil, err
	}
	source, addr, err := replaySource(c, req)
	if err != nil {
		return nil, err
	}

	selection := filter
	if req.ByArrival { // the ranges of the replay then select the period
		if _, err := predicate.Compile(filter); err != nil {
			return nil, err
		}
		selection.Since, selection.Until = 0, 0
	}

	spec := newMove(c, "replay", req.ObjectPath, api.MessageSelection{Filter: selection})
	spec.Source = shovel.Endpoint{Protocol: shovel.Kafka, Tenant: req.VHost, Topic: source.Name, Predeclared: true}
	spec.Target = replayTarget(c, cmp.Or(body.VHost, req.VHost), body)
	unreachable, err := c.Status.BehindTransaction(c.Ctx, source) // first, so that a commit meanwhile hides nothing
	if err != nil {
		return nil, err
	}
	spec.Warning = leavesOut("replay", unreachable)

	spec.Replay, err = c.Bridges.Shovels.PlanReplay(c.Ctx, source, selection)
	if err == nil && req.ByArrival {
		err = narrowToArrivals(c, source, spec.Replay, filter)
	}
	if err != nil {
		return nil, err
	}
	if req.Unsettled {
		spec.Replay.UnsettledIn = &addr.Group
	}
	if req.Settled {
		spec.Replay.SettledIn = &addr.Group
	}
	nameByKey(c, &spec, req.StartOnce, req)

	// The permissions come first, so that a refusal reveals nothing about the target.
	if err := c.Bridges.Shovels.CheckPut(&spec); err != nil {
		return nil, err
	}
	result := &api.Replay{VHost: req.VHost, Warning: spec.Warning}
	result.Readers, err = checkReplayTarget(c, &spec.Target)
	if err != nil {
		return nil, err
	}
	result.Oldest, err = oldestAfter(c, filter.Since, req.ByArrival, source)
	if err != nil {
		return nil, err
	}

	if body.DryRun {
		result.Readers = append(result.Readers, replaySubscribers(c, req, &spec.Target)...)
		c.Audit(request.Fields{"dry_run": true})
		if body.Count {
			result.Count, err = countReplay(c, req, addr, filter)
		}
		return result, err
	}
	result.Name = spec.Name
	_, err = startMove(c, spec)
	return result, err
}

// narrowToArrivals restricts a replay to the records that arrived in the period of a filter.
func narrowToArrivals(c *request.Caller, source *kernel.Topic, replay *shovel.Replay, filter predicate.Spec) error {
	for i := range replay.Ranges {
		r := &replay.Ranges[i]
		whole := status.OffsetRange{Partition: r.Partition, Start: r.Start, End: r.End}
		part, err := c.Status.ArrivedBetween(c.Ctx, source, whole, filter.Since, filter.Until)
		if err != nil {
			return err
		}
		r.Start, r.End = part.Start, part.End
	}
	replay.Ranges = slices.DeleteFunc(replay.Ranges, func(r shovel.ReplayRange) bool { return r.Start >= r.End })
	return nil
}

// replaySource returns the topic that a replay reads, if the user may search it.
func replaySource(c *request.Caller, req *api.ReplayRequest) (*kernel.Topic, kernel.ShareGroupAddress, error) {
	addr, err := logAddress(c, req.LogPath)
	if err != nil {
		return nil, addr, err
	}

	err = c.WithConn(addr.Tenant, func(conn *broker.Conn) error {
		_, err := c.Status.Browse(conn.Client, addr)
		return err
	})
	if err != nil {
		return nil, addr, err
	}

	topic, ok := c.Status.Topic(addr.Tenant, addr.Kind, addr.Topic)
	if !ok || topic.Internal {
		return nil, addr, rest.ErrNotFound
	}
	return topic.Topic, addr, checkStateCondition(c, addr, req.StateCondition)
}

// replayTarget returns the endpoint for the target of a replay. A topic that is no queue is written as a Kafka producer
// would write it.
func replayTarget(c *request.Caller, vhost string, body *api.ReplaySettings) shovel.Endpoint {
	target := shovel.Endpoint{Protocol: shovel.AMQP, Tenant: vhost, Exchange: body.Exchange, Key: body.Key, Predeclared: true}
	_, isQueue := c.Status.Queue(vhost, body.Queue)
	if _, isTopic := c.Status.Topic(vhost, kernel.Plain, body.Queue); isTopic && !isQueue {
		target.Protocol, target.Topic = shovel.Kafka, body.Queue
	} else {
		target.Queue = body.Queue
	}
	return target
}

// checkReplayTarget refuses a target that is missing or compacted, and otherwise returns who reads it.
func checkReplayTarget(c *request.Caller, target *shovel.Endpoint) (readers []string, err error) {
	readers = []string{}
	if target.Exchange != nil {
		x, err := exchange(c, target.Tenant, *target.Exchange)
		if err != nil {
			return nil, topology.NoExchange(target.Tenant, *target.Exchange)
		}
		for _, row := range bindingsFrom(c, target.Tenant, x.Name) {
			b := bindingInfo(c.Backend, &row)
			readers = append(readers, fmt.Sprintf("%s '%s'", b.DestinationType, b.Destination))
		}
		if leadsToMQTT(c, x) {
			readers = append(readers, "the MQTT subscribers of their topics")
		}
		slices.Sort(readers)
		return slices.Compact(readers), nil
	}

	path := api.LogPath{ObjectPath: api.ObjectPath{VHost: target.Tenant, Name: target.Queue + target.Topic}, Kind: topicKinds[kernel.Plain]}
	addr, err := logAddress(c, path)
	topic, ok := c.Status.Topic(addr.Tenant, addr.Kind, addr.Topic)
	if err != nil || !ok {
		return nil, topology.NoQueue(target.Tenant, path.Name)
	}
	if err := shovel.CheckReplayTarget(topic.Topic); err != nil {
		return nil, err
	}

	log, err := getLog(c, &path)
	if err != nil {
		return nil, err
	}
	for _, g := range log.Groups {
		if g.TopicKind == path.Kind && (g.Kind != "queue" || g.Members > 0) {
			readers = append(readers, fmt.Sprintf("%s '%s'", readerKinds[g.Kind], g.Name))
		}
	}
	if log.Omitted > 0 {
		readers = append(readers, fmt.Sprintf("%d more groups", log.Omitted))
	}
	return readers, nil
}

// leadsToMQTT reports whether an exchange is amq.topic, or may pass messages to it through bindings or alternate exchanges.
func leadsToMQTT(c *request.Caller, first kernel.Exchange) bool {
	seen := map[string]bool{first.Name: true}
	for pending := []kernel.Exchange{first}; len(pending) > 0; pending = pending[1:] {
		from := &pending[0]
		next := []string{exchangeInfo(c.Backend, from, nil).Alternate}
		for _, row := range bindingsFrom(c, from.Tenant, from.Name) {
			if b := bindingInfo(c.Backend, &row); b.DestinationType == "exchange" {
				next = append(next, b.Destination)
			}
		}

		for _, name := range next {
			if x, ok := c.Status.Exchange(first.Tenant, name); ok && name != "" && !seen[name] {
				seen[name] = true
				pending = append(pending, x)
			}
		}
	}
	return seen[kernel.ExchangeTopic]
}

// readerKinds has a phrase for each api.LogGroup.Kind.
var readerKinds = map[string]string{
	"queue":  "the consumers of queue",
	"share":  "share group",
	"route":  "route",
	"kafka":  "consumer group",
	"replay": "stream consumer",
}

// oldestAfter returns the RFC 3339 time from which the history of all the topics is complete, if that is after since.
// Otherwise, and if since is 0, it returns "". since is in Unix milliseconds.
func oldestAfter(c *request.Caller, since int64, byArrival bool, topics ...*kernel.Topic) (string, error) {
	if since == 0 {
		return "", nil
	}

	var oldest int64
	for _, topic := range topics {
		start, err := c.Status.HistoryStart(c.Ctx, topic, byArrival)
		if err != nil {
			return "", err
		}
		oldest = max(oldest, start)
	}
	if oldest <= since {
		return "", nil
	}
	return time.UnixMilli(oldest).UTC().Format(time.RFC3339Nano), nil
}
