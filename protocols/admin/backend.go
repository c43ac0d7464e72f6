package admin

import (
	"context"
	"net"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// Node is the part of the broker that the API uses. Changes to queues, exchanges and
// messages go through Connect, which enforces the user's permissions.
type Node interface {
	Listings
	Directory
	Policies

	Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (*broker.Conn, error)
	Operate(id kernel.Identity, info kernel.ConnectionInfo) (*broker.Conn, error)
	CloseConnection(id kernel.ConnectionID, reason string) error
	Ready() error
	// CurrentAlarms returns the node's alarms with current measurements.
	CurrentAlarms() *alarm.Snapshot
}

// Listings returns snapshots of the broker's state.
type Listings interface {
	Counters(p kernel.Protocol) *broker.Counters
	Overview() broker.Overview

	QueueStatuses() []broker.QueueStatus
	QueueStatus(tenant, name string) (broker.QueueStatus, bool)
	QueueBacklog(q *broker.QueueStatus) broker.Backlog
	ExchangeTraffic(tenant, exchange string) broker.ExchangeTraffic
	QueueCount(tenant string) int64
	DefaultQueueType(tenant, queue string) kernel.QueueType
	DelayedMessages(tenant string) int64
	Exchanges(tenant string) []kernel.Exchange
	Exchange(tenant, name string) (kernel.Exchange, bool)
	BindingsFrom(tenant, exchange string) []kernel.Binding
	BindingsOf(tenant, queue string) []kernel.Binding
	TopicStatuses(tenant string) []broker.TopicStatus
	TopicStatus(tenant, name string, kind kernel.TopicKind) (broker.TopicStatus, []broker.PartitionBounds, error)
	Groups(tenant string) []broker.GroupStatus
	Group(addr kernel.GroupAddress) (broker.GroupStatus, []broker.Progress, error)
	ConsumerLags(tenant string) ([]broker.ConsumerLag, error)
	ConsumerLag(tenant, name string) (broker.ConsumerLag, error)
	ConsumerGroupMembers(tenant string, protocol kernel.Protocol, decode func([]byte) []kernel.GroupMember) (map[string][]kernel.GroupMember, error)
	GroupsOfTopic(tenant, name string, limit int) ([]broker.GroupDetails, int)
	Routes(tenant string) []broker.RouteStatus
	SessionRefs(tenant string) []broker.SessionRef
	SessionStatus(tenant, clientID string) (broker.SessionStatus, bool)

	ChannelCount() int
	Connections() []broker.ConnectionStatus
	Connection(id kernel.ConnectionID) (broker.ConnectionStatus, error)
	Consumers() []broker.ConsumerStatus
}

// Directory manages tenants, users and permissions.
type Directory interface {
	Login(ctx context.Context, user, password string, remote net.Addr) (*kernel.User, error)
	MayEnter(id kernel.Identity) error
	HasTenant(tenant string) bool

	Tenants() []kernel.Tenant
	Tenant(name string) (kernel.Tenant, error)
	PutTenant(ctx context.Context, t kernel.Tenant) error
	SetTenantQuotas(ctx context.Context, name string, change func(kernel.Quotas) kernel.Quotas) error
	DropTenant(ctx context.Context, name string) error

	Users() []kernel.User
	User(name string) (kernel.User, error)
	PutUser(ctx context.Context, u access.UserSpec) error
	SetUserQuotas(ctx context.Context, name string, change func(kernel.Quotas) kernel.Quotas) error
	DropUser(ctx context.Context, name string) error

	Permissions() []kernel.Permission
	Permission(tenant, user string) (kernel.Permission, error)
	PutPermission(ctx context.Context, p kernel.Permission) error
	DropPermission(ctx context.Context, tenant, user string) error
	TopicPermissions() []kernel.TopicPermission
	PutTopicPermission(ctx context.Context, p kernel.TopicPermission) error
	DropTopicPermission(ctx context.Context, tenant, user, exchange string) error
}

// Policies manages policies and resolves those that apply to a queue or exchange.
type Policies interface {
	Policies() []kernel.Policy
	Policy(tenant string, operator bool, name string) (kernel.Policy, error)
	PutPolicy(ctx context.Context, p kernel.Policy) error
	DropPolicy(ctx context.Context, tenant string, operator bool, name string) error
	QueuePolicies(q *broker.QueueStatus) broker.QueuePolicies
	ExchangePolicy(tenant, name string) *kernel.Policy
}

// Mapper converts arguments and messages between their kernel and JSON forms. amqp.Mapper
// implements it.
type Mapper interface {
	Queue(spec *broker.QueueSpec, vhost string, args map[string]any) error
	Arguments(args map[string]any) ([]kernel.Argument, error)
	Values(args []kernel.Argument) map[string]any
	Record(exchange, key string, properties map[string]any, body []byte, user string) (*kernel.Record, kernel.PublishOptions, error)
	Message(v *kernel.View, topic string) (exchange, key string, properties map[string]any)
}
