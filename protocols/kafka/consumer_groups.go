package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/protocols/kafka/coordinator"
)

// coordinate returns the epoch in which this node coordinates the groups of the connection's
// tenant, or an error code.
func (c *conn) coordinate() (epoch uint64, code int16) {
	s := c.srv
	e, ctx, err := s.node.groups.Coordinate(c.client.Identity().Tenant)
	if err != nil {
		return 0, kerr.NotCoordinator.Code
	}

	// A node that starts may lead long before it accepts clients.
	if at := s.acceptingSince.Load(); at != nil && at.After(e.Since) {
		e.Since = *at
	}
	if s.groups.BeginEpoch(e.Tenant, e.Number, e.Since) {
		context.AfterFunc(ctx, func() { s.groups.EndEpoch(e.Tenant, e.Number) })
	}
	return e.Number, 0
}

// coordinateGroup prepares a request about one consumer group. It checks that the user may perform op on the group and
// that this node is the coordinator, and loads the group's stored metadata. It returns the coordinator epoch or an
// error code.
func (c *conn) coordinateGroup(op kernel.Operation, name string) (epoch uint64, code int16) {
	code = c.authorize(op, topology.KindGroup, name)
	if code != 0 {
		return 0, code
	}
	epoch, code = c.coordinate()
	if code != 0 {
		return 0, code
	}
	ctx, cancel := context.WithTimeout(c.ctx, leaderWaitTimeout)
	defer cancel()
	return epoch, int16(c.srv.groups.Load(ctx, c.groupKey(name)))
}

// checkCoordinator returns the error code of coordinateGroup for a member of the group.
func (c *conn) checkCoordinator(name string) int16 {
	_, code := c.coordinateGroup(kernel.OpRead, name)
	return code
}

// coordinatorNode returns the Raft ID of the node that coordinates the tenant's groups, or "".
func (c *conn) coordinatorNode() string {
	node, _ := c.srv.cfg.Leader(c.client.Home().Group)
	return node
}

// committedOffsets returns a group's offsets, by topic ID and partition.
func (c *conn) committedOffsets(name string) ([]consumergroup.Offset, error) {
	ctx, cancel := context.WithTimeout(c.ctx, leaderWaitTimeout)
	defer cancel()
	return c.client.offsets.Offsets(ctx, name)
}

// hasPendingOffsets reports whether an open transaction is known to hold offsets of a group.
func (c *conn) hasPendingOffsets(name string) bool {
	ctx, cancel := context.WithTimeout(c.ctx, leaderWaitTimeout)
	defer cancel()
	pending, _ := c.client.transactions.PendingOffsets(ctx, name)
	return len(pending) > 0
}

// groupKey returns the key of a group in the connection's tenant.
func (c *conn) groupKey(name string) coordinator.Key {
	return coordinator.Key{Tenant: c.client.Identity().Tenant, Group: name}
}

// groupStore implements coordinator.Store on the key-value state of the tenants' home groups.
type groupStore struct{ srv *Server }

func epochOf(key coordinator.Key, epoch uint64) consumergroup.Epoch {
	return consumergroup.Epoch{Tenant: key.Tenant, Number: epoch}
}

// Load implements coordinator.Store.
func (gs groupStore) Load(_ context.Context, epoch uint64, key coordinator.Key) ([]byte, coordinator.Error) {
	value, err := gs.srv.node.groups.Metadata(epochOf(key, epoch), key.Group)
	return value, groupError(err)
}

// Save implements coordinator.Store.
func (gs groupStore) Save(ctx context.Context, epoch uint64, key coordinator.Key, value []byte) coordinator.Error {
	return groupError(gs.srv.node.groups.PutMetadata(ctx, epochOf(key, epoch), key.Group, value))
}

// HasOffsets implements coordinator.Store.
func (gs groupStore) HasOffsets(epoch uint64, key coordinator.Key) bool {
	return gs.srv.node.groups.HasOffsets(epochOf(key, epoch), key.Group)
}

// groupError maps a kernel error to a group error.
func groupError(err error) coordinator.Error {
	switch kernel.CodeOf(err) {
	case kernel.CodePressure:
		// The disk is full; the group continues from memory.
		return coordinator.OK
	case kernel.CodeFenced:
		return coordinator.NotCoordinator
	case kernel.CodeTooLarge:
		return coordinator.Full
	}
	if err != nil {
		return coordinator.NotAvailable
	}
	return coordinator.OK
}

// Unreadable implements coordinator.Store.
func (gs groupStore) Unreadable(key coordinator.Key, err error) {
	gs.srv.cfg.Log.Error().Err(err).Str("tenant", key.Tenant).Str("group", key.Group).
		Msg("failed to read consumer group metadata; members must rejoin")
}

// loadGroups loads the groups of the connection's tenant that have metadata, and returns the
// names of those that have offsets.
func (c *conn) loadGroups(epoch uint64) (withOffsets []string, err error) {
	withOffsets, withMetadata, err := c.srv.node.groups.StoredGroups(epochOf(c.groupKey(""), epoch))
	for _, name := range withMetadata {
		c.srv.groups.Load(c.ctx, c.groupKey(name)) // a group that fails to load is not listed
	}
	return withOffsets, err
}
