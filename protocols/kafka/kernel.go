package kafka

import (
	"context"
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
)

// node is the subset of edge.Edge that the front-end uses.
type node interface {
	// Await blocks until the cluster has a leader.
	Await(ctx context.Context) error
	Authenticate(ctx context.Context, tenant, user, password string, remote net.Addr) (kernel.Identity, error)
	Admit(ctx context.Context, tenant, user string, remote net.Addr) (kernel.Identity, error)
	BeginScram(mechanism, tenant string, remote net.Addr) (edge.Scram, bool)
	Anonymous(ctx context.Context, tenant string, remote net.Addr) (kernel.Identity, error)
	Counters(p kernel.Protocol) *broker.Counters
	edge.Coordinating
	Connect(ctx context.Context, id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (client, error)
}

// client is the subset of edge.Conn that handlers use.
type client interface {
	Identity() kernel.Identity
	Counters() *broker.Counters
	Await(ctx context.Context) error
	Local(ctx context.Context) (*broker.Conn, error)
	Close()

	HasTag(tag string) bool
	Publisher(done kernel.Completion) publisher
	edge.Logs
}

// publisher is the subset of edge.Publisher that handlers use.
type publisher interface {
	ToPartition(t *kernel.Topic, partition int32, batch []byte, token uint64) error
	Close()
}

// edgeNode and edgeClient adapt the edge types to the interfaces above.
type edgeNode struct{ *edge.Edge }

func (n edgeNode) Connect(ctx context.Context, id kernel.Identity, info kernel.ConnectionInfo, end func(error)) (client, error) {
	ctx, cancel := context.WithTimeout(ctx, leaderWaitTimeout)
	defer cancel()
	c, err := n.ConnectWithin(ctx, id, info, end)
	if err != nil {
		return nil, err
	}
	c.SetPatience(leaderWaitTimeout)
	return edgeClient{c}, nil
}

type edgeClient struct{ *edge.Conn }

func (c edgeClient) Publisher(done kernel.Completion) publisher { return c.Conn.Publisher(done) }

// errNotLeader is returned by conn.leader on a follower.
var errNotLeader = edge.ErrNotLeader

// leader returns the client's broker connection if this node is the leader. It waits up
// to leaderWaitTimeout while there is none. topicCode, groupCode and controllerCode map
// its error to the code that sends the client to the leader. The result is valid for one
// leader term. leader is safe for concurrent use.
func (c *conn) leader() (*broker.Conn, error) { return c.client.Local(c.ctx) }

// Replica reads this node's own copy of the data; broker.Supervisor implements it.
type Replica interface {
	PartitionUsage(id kernel.TopicID, index int32) (start, bytes int64, ok bool)
	DiskUsage() (dir string, total, free int64)
	HasOffsets(tenant, group string) bool
}

// noReplica is the default Replica. It holds nothing.
type noReplica struct{}

func (noReplica) PartitionUsage(kernel.TopicID, int32) (start, bytes int64, ok bool) {
	return 0, 0, false
}
func (noReplica) DiskUsage() (dir string, total, free int64) { return "", -1, -1 }
func (noReplica) HasOffsets(string, string) bool             { return false }
