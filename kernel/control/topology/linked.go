package topology

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// The kernel.Linked topic of a name has the partitions of its plain topic, in the same data groups, and a
// split moves both. A shared MQTT subscription is thus spread with the topic, whichever was created
// first. A message is stored once for both, and a Kafka share consumer finds them at one leader.

// partner returns the linked topic of a plain topic, or the plain topic of a linked topic. It returns false if there is
// none, or if the partner is stored in memory.
func (ch *change) partner(t *kernel.Topic) (*kernel.Topic, bool) {
	kind := kernel.Linked
	if t.Kind == kernel.Linked {
		kind = kernel.Plain
	} else if t.Kind != kernel.Plain {
		return nil, false
	}
	other, ok := ch.state.Topic(t.Tenant, kind, t.Name)
	return other, ok && !other.Volatile()
}

// locateLinked sets the partitions and the location of a new linked topic.
func (ch *change) locateLinked(t *kernel.Topic) {
	plain, ok := ch.partner(t)
	if !ok {
		t.Location = ch.tenant.Home()
		return
	}
	t.Partitions = plain.Partitions
	t.Location = plain.Location
	t.Spread = plain.Spread
	t.Config = placementOf(plain)
}

// placementOf returns the config of the linked topic of plain.
func placementOf(plain *kernel.Topic) kernel.TopicConfig {
	if plain.Spread == nil {
		return nil
	}
	return kernel.TopicConfig{kernel.Placement: kernel.PlacementSpread}
}

// placePlain chooses the data groups of a new plain topic that nothing pins.
func (ch *change) placePlain(t *kernel.Topic) {
	linked, ok := ch.partner(t)
	switch {
	case !ok || (len(linked.Locations()) > 1 && !t.Config.Spreads()):
		ch.s.placer.place(ch.state, t)
	case t.Config.Spreads():
		var groups []uint32
		for i := range min(linked.Partitions, t.Partitions) {
			groups = append(groups, linked.LocationOf(i).Group)
		}
		t.Spread = ch.s.placer.spread(ch.state, groups, t.Partitions)
		t.Location = linked.Location
	default:
		t.Location = linked.Location
	}
}

// updateLinked passes the partitions and placement of the plain topics that the change writes on to
// their linked topics.
func (ch *change) updateLinked() error {
	for _, op := range ch.changes {
		put, ok := op.(catalog.PutTopic)
		if !ok || put.Topic.Kind != kernel.Plain {
			continue
		}
		if plain, ok := ch.state.TopicByID(put.Topic.ID); ok && !plain.Volatile() {
			if err := ch.updateLinkedOf(plain); err != nil {
				return err
			}
		}
	}
	return nil
}

// updateLinkedOf gives the linked topic of plain the same partitions and placement. If the linked topic cannot have
// that placement, it stays as it is, because its subscribers must not be able to block a change of the plain topic.
func (ch *change) updateLinkedOf(plain *kernel.Topic) error {
	linked, ok := ch.partner(plain)
	if !ok || (linked.Partitions >= plain.Partitions && linked.Config.Spreads() == plain.Config.Spreads()) {
		return nil
	}

	ch.lock(lockTopic, plain.Name)
	next := *linked
	next.Config = placementOf(plain)
	err := ch.applyPlacement(&next)
	if code := kernel.CodeOf(err); code == kernel.CodePrecondition || code == kernel.CodeInvalid {
		return nil
	} else if err != nil {
		return err
	}
	if plain.Partitions > next.Partitions {
		if next.Spread != nil {
			next.Spread = slices.Concat(next.Spread, plain.Spread[next.Partitions:])
		}
		next.Partitions = plain.Partitions
	}
	ch.add(catalog.PutTopic{Topic: next})
	return nil
}
