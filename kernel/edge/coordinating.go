package edge

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// Coordinating is the part of a Host that knows which nodes coordinate groups of readers
// of a protocol, and keeps for these nodes what they have to remember of the groups. Its methods
// are those of broker.Broker.
type Coordinating interface {
	Coordinators(ctx context.Context, p kernel.Protocol) (broker.Coordination, error)
	GroupMetadata(ctx context.Context, by broker.FencingToken, tenant, group string) ([]byte, error)
	PutGroupMetadata(ctx context.Context, by broker.FencingToken, tenant, group string, value []byte) error
	StoredGroups(ctx context.Context, by broker.FencingToken, tenant string) ([]string, error)
}

// Coordinators is Coordinating.Coordinators.
func (e *Edge) Coordinators(ctx context.Context, p kernel.Protocol) (broker.Coordination, error) {
	return told(ctx, e, func(h *served) (broker.Coordination, error) { return h.Coordinators(ctx, p) })
}

// GroupMetadata is Coordinating.Membership.
func (e *Edge) GroupMetadata(ctx context.Context, by broker.FencingToken, tenant, group string) ([]byte, error) {
	return told(ctx, e, func(h *served) ([]byte, error) { return h.GroupMetadata(ctx, by, tenant, group) })
}

// PutGroupMetadata is Coordinating.PutGroupMetadata. A host that is lost may have kept it.
func (e *Edge) PutGroupMetadata(ctx context.Context, by broker.FencingToken, tenant, group string, value []byte) error {
	return e.ask(ctx, func(h *served) error { return h.PutGroupMetadata(ctx, by, tenant, group, value) })
}

// StoredGroups is Coordinating.Memberships.
func (e *Edge) StoredGroups(ctx context.Context, by broker.FencingToken, tenant string) ([]string, error) {
	return told(ctx, e, func(h *served) ([]string, error) { return h.StoredGroups(ctx, by, tenant) })
}
