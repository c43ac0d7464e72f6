// Package sessionpb holds the stored form of MQTT sessions and the services of package session.
package sessionpb

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
)

// NewLocation converts a kernel.Location.
func NewLocation(l kernel.Location) *Location {
	return &Location{Group: l.Group, Process: uint32(l.Process)}
}

// Kernel is the inverse of NewLocation.
func (l *Location) Kernel() kernel.Location {
	return kernel.Location{Group: l.GetGroup(), Process: kernel.ProcessID(l.GetProcess())}
}

// NewDelivery converts a kernel.QoS2Delivery.
func NewDelivery(d kernel.QoS2Delivery) *Delivery {
	return &Delivery{
		PacketId:  uint32(d.PacketID),
		Count:     d.Count,
		Received:  d.Received,
		Group:     kernelpb.NewGroupAddress(d.Group),
		Partition: d.Partition,
		Offset:    d.Offset,
	}
}

// ID returns the delivery's packet ID and use count.
func (d *Delivery) ID() kernel.QoS2ID {
	return kernel.QoS2ID{PacketID: uint16(d.PacketId), Count: d.Count}
}

// Kernel is the inverse of NewDelivery.
func (d *Delivery) Kernel() kernel.QoS2Delivery {
	return kernel.QoS2Delivery{
		QoS2ID:    d.ID(),
		Received:  d.Received,
		Group:     d.Group.Kernel(),
		Partition: d.Partition,
		Offset:    d.Offset,
	}
}

// Kernel returns the subscription as the client requested it.
func (s *Subscription) Kernel() kernel.Subscription {
	return kernel.Subscription{Filter: string(s.Filter), QoS: byte(s.Qos), Options: byte(s.Options), Identifier: s.Identifier}
}

// Process returns the process that holds the attachment, or 0 if a is nil.
func (a *Attachment) Process() kernel.ProcessID {
	return kernel.ConnectionID(a.GetConnection()).Process()
}

// Is reports whether a and b are the same attachment. Either may be nil.
func (a *Attachment) Is(b *Attachment) bool {
	return a != nil && b != nil && a.Connection == b.Connection && a.Id == b.Id
}
