package broker

import (
	"cmp"
	"context"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/placement"
)

// ClusterAdmin provides cluster operations on any node, leader or not. It is safe for
// concurrent use.
type ClusterAdmin struct {
	*cluster.Node
	*NodeAdmin
}

// NodeAdmin provides administrator login, alarms and backup on any node. It is safe for
// concurrent use.
type NodeAdmin struct {
	node   *Supervisor
	access *access.Authenticator

	revoking sync.Mutex // serializes RevokeToken
}

// NodeAdmin returns the node's single NodeAdmin.
func (n *Supervisor) NodeAdmin() *NodeAdmin { return n.nodeAdmin() }

// ID returns the configured node ID.
func (s *NodeAdmin) ID() string { return s.node.Identity.Node }

// CurrentAlarms is Node.Present.
func (s *NodeAdmin) CurrentAlarms() *alarm.Snapshot { return s.node.CurrentAlarms() }

// Backup backs up the node.
func (s *NodeAdmin) Backup(ctx context.Context, order kernel.BackupRequest) (kernel.BackupReport, error) {
	return s.node.Backup(ctx, order)
}

// ClusterAdmin returns the node's cluster operations, or nil without a cluster listener.
func (n *Supervisor) ClusterAdmin() *ClusterAdmin {
	if n.Cluster == nil {
		return nil
	}
	return &ClusterAdmin{Node: n.Cluster, NodeAdmin: n.NodeAdmin()}
}

// Login checks an administrator's password against the local catalog, which may lag on a
// follower. Errors are those of access.Manager.Login, or CodeUnavailable if the login
// fails on possibly stale data.
func (s *NodeAdmin) Login(ctx context.Context, user, password string, remote net.Addr) (*kernel.User, error) {
	if b := s.node.active.Load(); b != nil && b.Directory() != nil && b.Ready() == nil { // the broker has finished loading
		return b.Login(ctx, user, password, remote)
	}
	if err := s.node.AwaitCaughtUp(ctx); err != nil {
		return nil, err
	}
	find := func() (*kernel.User, bool) { return s.node.Catalog.State().User(user) }
	return s.access.Login(ctx, user, password, remote, find, s.node.CheckStale)
}

// Checksums reads all replicated data and returns checksums of the catalog, the data
// group's tables and KV state, and each partition. Replicas that applied the same
// entries have equal checksums.
func (s *ClusterAdmin) Checksums(ctx context.Context) ([]kernel.ReplicaChecksum, error) {
	group := s.node.Store
	state, err := group.StateChecksum(ctx)
	if err != nil {
		return nil, err
	}
	index, catalog, err := s.node.Catalog.Checksum()
	if err != nil {
		return nil, err
	}
	out := []kernel.ReplicaChecksum{{Catalog: true, Index: index, Records: catalog}, checksumOf(&kernel.Topic{}, 0, state)}
	var topics []*kernel.Topic
	s.node.Catalog.State().Topics(func(t *kernel.Topic) {
		if !t.Volatile {
			topics = append(topics, t)
		}
	})
	slices.SortFunc(topics, func(a, b *kernel.Topic) int {
		return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name))
	})
	for _, t := range topics {
		for _, id := range slices.Sorted(maps.Keys(group.Ends(t.ID))) {
			c, err := group.Checksum(ctx, id)
			if kernel.CodeOf(err) == kernel.CodeNotFound {
				continue // dropped meanwhile
			}
			if err != nil {
				return nil, err
			}
			out = append(out, checksumOf(t, id, c))
		}
	}
	return out, nil
}

func checksumOf(t *kernel.Topic, id placement.PartitionID, c placement.Checksum) kernel.ReplicaChecksum {
	return kernel.ReplicaChecksum{
		Tenant: t.Tenant, Topic: t.Name, Kind: t.Kind, Partition: uint64(id),
		Index: c.Index, Start: c.Start, End: c.End, Records: c.Records, Windows: c.Windows,
	}
}

// markPrefix begins the keys of marks in the KV state.
const markPrefix = "k/"

// Mark returns the value stored with SetMark, or nil.
func (b *Broker) Mark(name string) ([]byte, error) { return b.durable.Get([]byte(markPrefix + name)) }

// SetMark stores a small replicated value, with which one leader tells the next that it
// has done a piece of startup work.
func (b *Broker) SetMark(name string, value []byte) error {
	ctx, cancel := b.changeContext()
	defer cancel()
	return b.durable.Put(ctx, []placement.KV{{Key: []byte(markPrefix + name), Value: value}})
}
