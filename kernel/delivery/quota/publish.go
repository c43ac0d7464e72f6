package quota

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// Publish describes a publish to a Throttle.
type Publish struct {
	To              Destination
	Messages, Bytes int
}

// Destination is where a publish goes. A Throttle keeps no reference to its names. The zero value
// needs no permission.
type Destination struct {
	kind           destinationKind
	exchange, name string
	moreKeys       []string
	retain         bool
}

type destinationKind uint8

const (
	toExchange destinationKind = iota + 1
	toMQTT
	toTopic
)

// ToExchange returns the destination of a publish to an exchange.
func ToExchange(p topology.ExchangePublish) Destination {
	return Destination{kind: toExchange, exchange: p.Exchange, name: p.Key, moreKeys: p.MoreKeys, retain: p.Retain}
}

// ToMQTT returns the destination of a publish to an MQTT topic.
func ToMQTT(name string) Destination { return Destination{kind: toMQTT, name: name} }

// ToTopic returns the destination of a Kafka batch. name is empty if no topic can have it.
func ToTopic(name string) Destination { return Destination{kind: toTopic, name: name} }

// permits reports whether a client may publish to the destination. It logs no denial.
func (d *Destination) permits(c *topology.Client) bool {
	switch d.kind {
	case toExchange:
		return c.MayPublish(c.Tenant().Table(), &topology.ExchangePublish{
			Exchange: d.exchange,
			Key:      d.name,
			MoreKeys: d.moreKeys,
			Retain:   d.retain,
		})
	case toMQTT:
		return c.MayPublishName(d.name)
	case toTopic:
		return d.name != "" && c.May(kernel.Write, topology.KindTopic, d.name)
	}
	return true
}

// maxRemembered is the longest name in a lastPermitted, in bytes.
const maxRemembered = 1024

// lastPermitted remembers the last destination that a client was permitted to publish to. It saves the permission check
// while the client keeps publishing there.
type lastPermitted struct {
	permissions    *topology.Permissions
	revision       uint64 // of the routing table
	kind           destinationKind
	exchange, name []byte
}

func (l *lastPermitted) permits(c *topology.Client, to *Destination) bool {
	if len(to.moreKeys) > 0 || to.retain {
		return to.permits(c)
	}

	permissions, revision := c.Permissions(), c.Tenant().Table().Revision()
	if l.permissions == permissions && l.revision == revision && l.kind == to.kind &&
		string(l.name) == to.name && string(l.exchange) == to.exchange {
		return true
	}
	if !to.permits(c) {
		return false
	}

	if len(to.name) <= maxRemembered {
		*l = lastPermitted{permissions, revision, to.kind, append(l.exchange[:0], to.exchange...), append(l.name[:0], to.name...)}
	}
	return true
}
