package publish

import (
	"bytes"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// The record key of a publish to the default exchange is the name of its queue, so all such publishes would go to one
// partition. That would defeat a topic with placement=spread. For such a topic, a deduplication ID selects the
// partition, because only the partition that stored the ID can recognize a duplicate. Without an ID, the publisher's
// channel selects the partition, which keeps the channel's order. A compacted topic needs all records of a key in one
// partition, and is left alone.
//
// Dead letters, routes and shovels have no channel. They keep one partition, and with it their order.

// channelNumbers numbers the channels that publish to a queue, so that they take its partitions in
// turn. Queues whose names have the same hash share a counter.
type channelNumbers [256]atomic.Uint32

func (n *channelNumbers) next(queue string) uint32 {
	hash := maphash.String(cacheSeed, queue)
	start := uint32(hash>>40) + 1 // it differs between nodes
	return start + n[hash%uint64(len(n))].Add(1)
}

// partition returns the route that stores a client's publish to an exchange in the right partitions.
func (p *Publisher) partition(
	route *resolvedRoute,
	exchange string,
	r *kernel.Record,
	opt *kernel.PublishOptions,
) *resolvedRoute {
	switch {
	case route.partitioned == nil || string(r.Key) != route.key:
	case opt.ExplicitKey && exchange == kernel.ExchangeTopic && len(r.Key) > 0:
		return route.withTargets(route.targetsFor(p.s, r.Key))
	case !opt.ExplicitKey && exchange == kernel.ExchangeDefault && !p.client.IsActor():
		return p.spread(route, opt.ID)
	}
	return route
}

// spread returns the route of a publish to the default exchange that has no key of its own.
func (p *Publisher) spread(route *resolvedRoute, id kernel.DedupID) *resolvedRoute {
	if route.byChannel == nil {
		route.byChannel = route
		if slices.ContainsFunc(route.partitioned, spreadsPublishes) {
			number := p.channelNumber(route.key)
			route.byChannel = route.spreadBy(p.s, func(partitions int) int { return int(number % uint32(partitions)) })
		}
	}

	if route.byChannel == route || id == (kernel.DedupID{}) {
		return route.byChannel
	}
	key := bytes.Clone(id[:])
	return route.spreadBy(p.s, func(partitions int) int { return choose(key, partitions) })
}

// channelNumber returns the number that selects the publisher's partitions. The HTTP requests of a
// user count as one channel.
func (p *Publisher) channelNumber(queue string) uint32 {
	if p.client.Info().Request {
		return murmur2([]byte(p.client.Identity().User))
	}
	if p.channel == 0 {
		p.channel = p.s.channels.next(queue)
	}
	return p.channel
}

func spreadsPublishes(t *routing.Topic) bool {
	return t.Kind == kernel.Plain && t.Config.Spreads() && !t.Config.Compacts()
}

// spreadBy returns a copy of route in which the function partition chooses the partition of each topic that spreads
// publishes. The topic of the shared MQTT subscriptions to such a topic's name uses the same function.
func (route *resolvedRoute) spreadBy(s *Service, partition func(partitions int) int) *resolvedRoute {
	targets := s.targetsBy(route.revision, route.partitioned, func(t *routing.Topic) int {
		if slices.ContainsFunc(route.partitioned, func(plain *routing.Topic) bool {
			return plain.Name == t.Name && spreadsPublishes(plain)
		}) {
			return partition(int(t.Partitions))
		}
		return choose([]byte(route.key), int(t.Partitions))
	})
	return route.withTargets(append(targets, route.inboxes...))
}

// withTargets returns a copy of route that stores every record in targets.
func (route *resolvedRoute) withTargets(targets []target) *resolvedRoute {
	fixed := *route
	fixed.targets = targets
	fixed.partitioned = nil
	return &fixed
}
