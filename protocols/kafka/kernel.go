package kafka

import (
	"cmp"
	"context"
	"net"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/clientevent"
	"github.com/trivium-mq/trivium/kernel/broker/packettrace"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/delivery/consume"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction"
	"github.com/trivium-mq/trivium/kernel/rules/auth"
)

// node holds the parts of the broker that the front-end uses.
type node struct {
	logins  authenticator
	monitor monitor
	disk    diskUsage
	lease   nodeLease
	groups  groupService
}

// authenticator identifies clients and opens their connections.
type authenticator interface {
	WaitReady(ctx context.Context) error
	Authenticate(ctx context.Context, tenant, user, password string, remote net.Addr) (kernel.Identity, error)
	Identify(ctx context.Context, c auth.Credentials) (kernel.Identity, error)
	BeginScram(mechanism, tenant string, remote net.Addr) (*users.Scram, bool)
	Anonymous(ctx context.Context, tenant string, remote net.Addr) (kernel.Identity, error)
	Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(reason error)) (*client, error)
}

// monitor counts traffic and keeps the events of clients.
type monitor interface {
	Counters(p kernel.Protocol) *kernel.TrafficCounters
	ClientEvents() *clientevent.Log
	Tracer() *packettrace.Tracer
}

// diskUsage reports the space that this node uses.
type diskUsage interface {
	PartitionUsage(t *kernel.Topic, index int32) (start, bytes int64, ok bool)
	PartitionDiskBytes(t *kernel.Topic, index int32) (bytes int64, ok bool)
	DiskUsage() (dir string, total, free int64)
}

// nodeLease tells whether this node's topics and permissions are current.
type nodeLease interface {
	AwaitRenewal(stop <-chan struct{}) bool
	AwaitLease(ctx context.Context) error
}

// groupService is the part of consumergroup.Service that the group coordinator and OffsetForLeaderEpoch use.
type groupService interface {
	Coordinate(tenant string) (consumergroup.Epoch, context.Context, error)
	Forward(ctx context.Context, id kernel.Identity, clientHost string, request []byte) ([]byte, error)
	Metadata(by consumergroup.Epoch, group string) ([]byte, error)
	PutMetadata(ctx context.Context, by consumergroup.Epoch, group string, value []byte) error
	HasOffsets(by consumergroup.Epoch, group string) bool
	EpochEnd(t *kernel.Topic, partition, epoch int32, logEnd int64) int64
	RecordJoin(tenant, group string)
	RecordFailure(tenant, group string, refused []consumergroup.Offset, cause string)
	StoredGroups(by consumergroup.Epoch) (withOffsets, withMetadata []string, err error)
	StoresLongTimes() bool
}

// client holds the parts of a broker.Conn, one for each family of requests.
type client struct {
	connection
	access       authorizer
	topics       topicFinder
	admin        topicAdmin
	configs      configStore
	quotas       quotaAdmin
	users        userAdmin
	writes       logWriter
	reads        logReader
	offsets      offsetStore
	transactions transactionService
	shares       shareGroupService
}

// connection is the part of broker.Conn that deals with a client's login and lifetime.
type connection interface {
	Identity() kernel.Identity
	Adopt(id kernel.Identity) error
	Counters() *kernel.TrafficCounters
	Home() kernel.Location
	Close()
}

// authorizer checks the client's permissions.
type authorizer interface {
	HasTag(tag string) bool
	MayDo(op kernel.Operation, kind, name string) bool
	MayList(op kernel.Operation, kind, name string) bool
	MayListByCluster(op kernel.Operation, kind, name string) bool
	MayMonitor(op kernel.Operation) bool
	MaySeeUser(name string) bool
	AllowOperation(op kernel.Operation, kind, name string) error
	AllowByCluster(op kernel.Operation, kind, name string) error
	AllowMonitor(op kernel.Operation) error
	AllowTag(tags ...string) error
	Unanswered() uint32
	UnansweredSince(before uint32) error
}

// userAdmin reads and changes the tenant's ACLs and all users' SCRAM keys. Its methods do not check permissions, so the
// caller must. Changes get an audit entry.
type userAdmin interface {
	ACLs() []users.UserACL
	AddACLs(ctx context.Context, list []users.UserACL) error
	RemoveACLs(ctx context.Context, list []users.UserACL) error
	Users() []kernel.User
	ChangeScramKeys(ctx context.Context, user string, deleted []string, set []kernel.ScramKey) error
}

// topicFinder finds the topics that requests name.
type topicFinder interface {
	Topic(name string) (*kernel.Topic, bool)
	TopicByID(id kernel.TopicID) (*kernel.Topic, bool)
	Topics() []*kernel.Topic
	DescribeRetention(t *kernel.Topic) map[string]kernel.RetentionLimit
	AutoCreateTopic(ctx context.Context, name string) (*kernel.Topic, error)
}

// topicAdmin creates, grows and deletes topics.
type topicAdmin interface {
	CreateTopic(ctx context.Context, spec topology.TopicSpec) (*kernel.Topic, error)
	AddPartitions(name string, count int32, dryRun bool) error
	DeleteTopic(ctx context.Context, name string) error
	DeleteRecords(ctx context.Context, id kernel.TopicID, partition int32, offset int64) (start int64, err error)
}

// configStore changes the configuration of topics and groups, and reads that of groups.
type configStore interface {
	AlterConfig(ctx context.Context, kind, name string, update kernel.ConfigUpdate) error
	ConfiguredGroups() []string
	GroupConfig(group string) (map[string]string, error)
}

// quotaAdmin reads and changes quotas.
type quotaAdmin interface {
	// EachQuota is quota.Service.Each, and SetQuotas is quota.Service.Set with an audit entry.
	EachQuota(fn func(quota.Scope, kernel.Quotas))
	SetQuotas(ctx context.Context, scope quota.Scope, change func(kernel.Quotas) kernel.Quotas) error
}

// logWriter serves Produce and InitProducerId.
type logWriter interface {
	NewProducerID(ctx context.Context) (int64, error)
	Publisher(done kernel.Completion) publisher
	Throttle() quota.Throttle
}

// logReader serves Fetch and ListOffsets.
type logReader interface {
	ReadLogs(ctx context.Context, r *datagroup.LogRead)
	LogOffsets(ctx context.Context, queries []datagroup.LogQuery) []datagroup.LogAnswer
	Meter() *quota.Meter
}

// offsetStore holds the committed offsets of consumer groups.
type offsetStore interface {
	Offsets(ctx context.Context, group string) ([]consumergroup.Offset, error)
	CommitOffsets(epoch uint64, group string, offsets []consumergroup.Offset) error
	DeleteOffsets(epoch uint64, group string) error
	DeletePartitionOffsets(epoch uint64, group string, offsets []consumergroup.Offset) error
}

// transactionService runs and describes transactions.
type transactionService interface {
	InitTransactions(ctx context.Context, id string, p transaction.Producer, timeout time.Duration) (transaction.Producer, error)
	AddToTransaction(
		ctx context.Context,
		id string,
		p transaction.Producer,
		partitions []datagroup.Partition,
		verify bool,
	) (datagroup.Transaction, error)
	AddGroupToTransaction(ctx context.Context, id string, p transaction.Producer, group string) error
	CommitInTransaction(ctx context.Context, id string, p transaction.Producer, commit broker.OffsetCommit) error
	EndTransaction(ctx context.Context, id string, p transaction.Producer, commit, newEpoch bool) (transaction.Producer, error)
	PendingOffsets(ctx context.Context, group string) (map[datagroup.Partition]bool, error)
	Transactions(ctx context.Context, q transaction.Query) ([]transaction.Description, error)
	Producers(ctx context.Context, topic kernel.TopicID, partition int32) ([]*datagrouppb.Producer, error)
}

// shareGroupService joins and administers share groups.
type shareGroupService interface {
	OpenShareGroup(spec topology.ShareGroupSpec) error
	JoinShareGroup(spec topology.ShareGroupSpec, partition int32, tag string) (*consume.Consumer, error)
	ShareGroups(name string) []topology.ShareGroupInfo
	ShareGroupOffsets(name string, topic kernel.TopicID) ([]*datagrouppb.Progress, error)
	SetShareGroupOffsets(spec topology.ShareGroupSpec, offsets map[int32]int64) error
	DeleteShareGroup(name string, topic kernel.TopicID) error
}

// publisher is the subset of publish.Publisher that handlers use.
type publisher interface {
	AppendBatch(t *kernel.Topic, partition int32, batch []byte, opt publish.BatchOptions, token uint64) error
	EndBatches()
	Close()
}

func nodeOf(b *broker.Broker) node {
	return node{logins: brokerNode{b}, monitor: b, disk: brokerNode{b}, lease: b.Controller, groups: b.ConsumerGroups}
}

func clientOf(conn *broker.Conn) *client {
	c := brokerClient{conn}
	return &client{
		connection:   c,
		access:       c,
		topics:       c,
		admin:        c,
		configs:      c,
		quotas:       c,
		users:        c,
		writes:       c,
		reads:        c,
		offsets:      c,
		transactions: c,
		shares:       c,
	}
}

// brokerNode and brokerClient adapt the broker to the interfaces above.
type brokerNode struct{ *broker.Broker }

func (n brokerNode) Connect(id kernel.Identity, info kernel.ConnectionInfo, end func(error)) (*client, error) {
	c, err := n.Broker.Connect(id, info, end)
	if err != nil {
		return nil, err
	}
	recordDenials(c)
	return clientOf(c), nil
}

func (n brokerNode) DiskUsage() (dir string, total, free int64) { return n.Node.DiskUsage() }

type brokerClient struct{ *broker.Conn }

func (c brokerClient) Home() kernel.Location { return c.Tenant().Home() }
func (c brokerClient) Publisher(done kernel.Completion) publisher {
	return c.Conn.Publisher(done).FailFast()
}

func (c brokerClient) EachQuota(fn func(quota.Scope, kernel.Quotas)) { c.Broker().Quotas.Each(fn) }
func (c brokerClient) SetQuotas(ctx context.Context, scope quota.Scope, change func(kernel.Quotas) kernel.Quotas) error {
	return c.Audited("quota.set", scope.String(), c.Broker().Quotas.Set(ctx, scope, change))
}

// awaitLease returns nil if this node's topics and permissions are current, and CodeUnavailable
// otherwise. It waits for the renewal of a lease that has just expired, and then for at most
// leaderWaitTimeout per outage and connection. awaitLease is safe for concurrent use.
func (c *conn) awaitLease() error {
	if c.srv.node.lease.AwaitRenewal(c.drain.Done()) {
		if c.leaseDeadline.Load() != nil {
			c.leaseDeadline.Store(nil)
		}
		return nil
	}
	deadline := time.Now().Add(leaderWaitTimeout)
	if !c.leaseDeadline.CompareAndSwap(nil, &deadline) {
		deadline = *cmp.Or(c.leaseDeadline.Load(), &deadline)
	}
	ctx, cancel := context.WithDeadline(c.drain, deadline)
	defer cancel()
	return c.srv.node.lease.AwaitLease(ctx)
}
