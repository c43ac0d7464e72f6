package mqtt

import (
	"context"
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/edge"
)

// node is the part of edge.Edge that the front-end uses.
type node interface {
	// Await blocks until there is a leader.
	Await(ctx context.Context) error
	Authenticate(ctx context.Context, tenant, user, password string, remote net.Addr) (kernel.Identity, error)
	Admit(ctx context.Context, tenant, user string, remote net.Addr) (kernel.Identity, error)
	BeginScram(mechanism, tenant string, remote net.Addr) (edge.Scram, bool)
	Anonymous(ctx context.Context, tenant string, remote net.Addr) (kernel.Identity, error)
	Counters(p kernel.Protocol) *broker.Counters
	Connect(ctx context.Context, id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (client, error)
}

// client is a kernel connection that survives leader failover.
type client interface {
	ID() kernel.ConnectionID
	Counters() *broker.Counters
	Publisher(done kernel.Completion) publisher
	AttachSession(ctx context.Context, a broker.AttachRequest, onTakeover func()) (session, bool, error)
	// Linked reports whether the connection is attached to a leader. The WatchAlarms
	// callback is called when that changes.
	Linked() bool
	Alarms() *alarm.Snapshot
	WatchAlarms(fn func())
	Close()
}

type publisher interface {
	edge.SessionPublisher
	Close()
}

// Short names for the kernel's session types.
type (
	session      = edge.Session
	qos2Delivery = broker.SessionDelivery
	subscribed   = edge.Subscribed
	consumer     = edge.SessionMember
	cursor       = edge.Cursor
)

// edgeNode adapts edge.Edge to node.
type edgeNode struct{ *edge.Edge }

func (n edgeNode) Connect(ctx context.Context, id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (client, error) {
	c, err := n.ConnectWithin(ctx, id, info, end)
	if err != nil {
		return nil, err
	}
	return edgeClient{c}, nil
}

type edgeClient struct{ *edge.Conn }

func (c edgeClient) Publisher(done kernel.Completion) publisher { return c.Conn.Publisher(done) }
