// Package transaction coordinates Kafka transactions (KIP-98, KIP-360, KIP-447, KIP-890).
//
// The leader of a tenant's home group is the coordinator of the tenant's transactional IDs. It stores each ID's state
// in the group's key-value state, so the Raft term fences a former coordinator. A transaction ends in two phases. First
// the decision, commit or abort, is stored in one write with the transaction's consumer offsets. Then markers are
// written to the transaction's partitions. A new coordinator writes the markers of decided transactions again.
// docs/internals/transactions.md has the details.
//
// No method checks permissions, but an ID can only be used by the user who created it.
package transaction

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// Kind names a transactional ID in errors.
const Kind = "transactional ID"

// firstProducerID is the start, and the size, of the range of transactional producer IDs.
const firstProducerID = 1 << 52

// IsTransactional reports whether a producer ID is reserved for transactional IDs. A batch with
// such an ID must be verified, because it could otherwise fence the ID's owner.
func IsTransactional(producerID int64) bool { return producerID/firstProducerID == 1 }

// Limits bounds transactions. Zero fields take their defaults.
type Limits struct {
	Timeout time.Duration // the longest that a producer may ask for; default 15 minutes
	Expiry  time.Duration // of an unused ID; default 7 days
}

// Config configures a Service.
type Config struct {
	Router *rpc.Router
	View   *metacache.View
	Host   *leader.Host
	Groups *datagroup.Client
	// NewProducerID returns a number that is unique in the cluster.
	NewProducerID func(context.Context) (int64, error)
	Lineage       func() (cluster string, recoveries uint64) // changes if the cluster may have lost writes
	Limits        Limits
	Now           func() time.Time
	Logger        zerolog.Logger
}

// Service is a node's access to transactions. It is safe for concurrent use, and is a
// prometheus.Collector. Its methods reach the coordinator from any node, and can return
// CodeUnavailable and CodeUnknown.
//
// Methods with a Caller also return CodeNotFound
// (the producer ID is not the transactional ID's), CodeFenced, and CodeLocked (the previous
// transaction is still ending; try again).
type Service struct {
	cfg          Config
	abortLog     zerolog.Logger // rate-limited
	ended        [len(outcomes)]atomic.Int64
	coordinators *leader.Terms[*coordinator]
}

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	cfg.Limits.Timeout = cmp.Or(cfg.Limits.Timeout, 15*time.Minute)
	cfg.Limits.Expiry = cmp.Or(cfg.Limits.Expiry, 7*24*time.Hour)
	s := &Service{cfg: cfg}
	s.abortLog = cfg.Logger.Sample(&zerolog.BurstSampler{Burst: 20, Period: time.Minute})
	s.coordinators = leader.NewTerms(cfg.Host, leader.TermConfig[*coordinator]{Open: s.open, Run: (*coordinator).run})
	return s
}

// Close waits for the background work. The host must be closed first.
func (s *Service) Close() { s.coordinators.Close() }

func (s *Service) open(ctx context.Context, l *leader.Leader) *coordinator {
	c := &coordinator{
		s:           s,
		leader:      l,
		ids:         newTable(l.Context(), s.cfg.View.Accounts()),
		commits:     newCommitLock(),
		loaded:      make(chan struct{}),
		superseding: semaphore.NewWeighted(1),
	}
	s.cfg.Router.Register(ctx, l.Location(), &pb.Transactions_ServiceDesc, c)
	s.coordinators.Go(func() { s.watchPartitions(l) })
	return c
}

// Limits returns the limits in force.
func (s *Service) Limits() Limits { return s.cfg.Limits }

// home returns a tenant's name with its creation revision, and its home group.
func (s *Service) home(tenant string) (*pb.Tenant, kernel.Location, error) {
	state := s.cfg.View.State()
	t, ok := state.Tenant(tenant)
	if !ok {
		return nil, kernel.Location{}, kernel.Errorf(kernel.CodeNotFound, "tenant", tenant, "vhost '%s' not found", tenant)
	}
	return &pb.Tenant{Name: []byte(tenant), Created: state.TenantCreated(tenant)}, kernel.Location{Group: t.Home}, nil
}

func (s *Service) at(home kernel.Location) pb.TransactionsClient {
	return pb.NewTransactionsClient(s.cfg.Router.At(home))
}

// Producer is a Kafka producer ID and epoch.
type Producer struct {
	ID    int64
	Epoch int16
}

func decodeProducer(p *pb.Producer) Producer { return Producer{p.GetId(), int16(p.GetEpoch())} }

// Caller is a producer that uses a transactional ID.
type Caller struct {
	Tenant, User string
	Subject      string // the access.Subject of an external identity; empty for a local user
	ID           string // transactional ID
	Producer     Producer
}

func (s *Service) encodeCaller(by Caller) (*pb.Caller, kernel.Location, error) {
	if err := kernel.CheckName(Kind, by.ID); err != nil {
		return nil, kernel.Location{}, err
	}
	tenant, home, err := s.home(by.Tenant)
	producer := &pb.Producer{Id: by.Producer.ID, Epoch: int32(by.Producer.Epoch)}
	return &pb.Caller{
		Tenant:   tenant,
		Id:       []byte(by.ID),
		User:     []byte(by.User),
		Subject:  []byte(by.Subject),
		Producer: producer,
	}, home, err
}

// Init gives a transactional ID to the caller, aborts the ID's open transaction and fences its earlier producers. A
// caller with a negative producer ID is a new instance. Any other caller must be the ID's current producer. Errors:
// CodeInvalid (timeout), CodeInvalidName, CodeLimit (the tenant's quota), CodePressure (the node's memory).
func (s *Service) Init(ctx context.Context, by Caller, timeout time.Duration) (Producer, error) {
	caller, home, err := s.encodeCaller(by)
	if err != nil {
		return Producer{}, err
	}
	if timeout <= 0 || timeout > s.cfg.Limits.Timeout {
		return Producer{}, kernel.Errorf(kernel.CodeInvalid, Kind, by.ID,
			"the timeout must be positive and at most %v (kafka.max_transaction_timeout)", s.cfg.Limits.Timeout)
	}
	if by.Producer.ID < 0 {
		caller.Producer = nil
	}
	p, err := s.at(home).Init(ctx, &pb.InitRequest{
		Caller:      caller,
		Timeout:     timeout.Milliseconds(),
		UserCreated: s.cfg.View.State().UserCreated(by.User),
	})
	return decodeProducer(p), err
}

func (s *Service) encodePartition(p datagroup.Partition) *pb.Partition {
	return &pb.Partition{Topic: p.Topic[:], Index: p.Index, Revision: s.cfg.View.Revision()}
}

func decodePartition(p *pb.Partition) datagroup.Partition {
	return datagroup.Partition{Topic: kernelpb.TopicID(p.Topic), Index: p.Index}
}

// AddPartitions adds partitions to the caller's transaction, and begins one if none is open. With
// verify it changes nothing, and returns CodePrecondition unless all were added before. Errors:
// CodeTooLarge, CodePressure (no memory to begin a transaction).
func (s *Service) AddPartitions(
	ctx context.Context,
	by Caller,
	partitions []datagroup.Partition,
	verify bool,
) (datagroup.Transaction, error) {
	caller, home, err := s.encodeCaller(by)
	if err != nil {
		return datagroup.Transaction{}, err
	}
	req := &pb.AddRequest{Caller: caller, Verify: verify}
	for _, p := range partitions {
		req.Partitions = append(req.Partitions, s.encodePartition(p))
	}
	resp, err := s.at(home).Add(ctx, req)
	return datagroup.Transaction{ID: by.ID, Number: resp.GetNumber()}, err
}

// AddGroup adds a consumer group to the caller's transaction, and begins a transaction if none is open.
func (s *Service) AddGroup(ctx context.Context, by Caller, group string) error {
	caller, home, err := s.encodeCaller(by)
	if err != nil {
		return err
	}
	_, err = s.at(home).Add(ctx, &pb.AddRequest{Caller: caller, Group: &pb.Group{Name: []byte(group)}})
	return err
}

// Offset is the write to the home group that commits a consumer group's offset in a partition.
type Offset struct {
	Partition datagroup.Partition
	Write     kernel.KV
}

// AddOffsets adds a group's offsets to the caller's transaction. With verify the group must have
// been added before. It returns rpc.ErrNotLeader unless this node is the coordinator.
//
// isMember can refuse the offsets with an error. It runs after Pending has begun to report them, so
// the next owner of a partition either waits for the transaction or has fenced it (KIP-447).
func (s *Service) AddOffsets(
	ctx context.Context,
	by Caller,
	group string,
	offsets []Offset,
	verify bool,
	isMember func() error,
) error {
	caller, home, err := s.encodeCaller(by)
	if err != nil {
		return err
	}

	c, ok := s.coordinators.At(home)
	if !ok {
		return rpc.ErrNotLeader
	}
	if err := c.ready(ctx); err != nil {
		return err
	}

	order := c.order.Add(1)
	g := &pb.Group{Name: []byte(group)}
	for _, o := range offsets {
		g.Offsets = append(g.Offsets, &pb.Offset{
			Partition: s.encodePartition(o.Partition),
			Key:       o.Write.Key,
			Value:     o.Write.Value,
			Order:     order,
		})
	}
	_, err = c.add(ctx, &pb.AddRequest{Caller: caller, Group: g, Verify: verify}, isMember)
	return err
}

// End commits or aborts the caller's transaction. It returns the producer to use for the next transaction, which
// differs from the caller's if newEpoch is set (KIP-890). A repeated call has the same result. End returns
// CodePrecondition if no transaction is open and the last transaction had another outcome.
func (s *Service) End(ctx context.Context, by Caller, commit, newEpoch bool) (Producer, error) {
	caller, home, err := s.encodeCaller(by)
	if err != nil {
		return Producer{}, err
	}
	p, err := s.at(home).End(ctx, &pb.EndRequest{Caller: caller, Commit: commit, NewEpoch: newEpoch})
	return decodeProducer(p), err
}

// Abort aborts the open transaction of any user's ID and fences its producer. Unless started is
// zero, the transaction must have begun then. Errors: CodeNotFound, CodePrecondition (not open).
func (s *Service) Abort(ctx context.Context, tenant, id string, started time.Time) error {
	t, home, err := s.home(tenant)
	if err != nil {
		return err
	}
	req := &pb.AbortRequest{Tenant: t, Id: []byte(id)}
	if !started.IsZero() {
		req.Started = started.UnixMilli()
	}
	_, err = s.at(home).Abort(ctx, req, rpc.Once)
	return err
}

// Pending returns the partitions in which open transactions hold offsets of a group. A caller that
// needs stable offsets must read them afterwards.
func (s *Service) Pending(ctx context.Context, tenant, group string) (map[datagroup.Partition]bool, error) {
	t, home, err := s.home(tenant)
	if err != nil {
		return nil, err
	}
	resp, err := s.at(home).Pending(ctx, &pb.PendingRequest{Tenant: t, Group: []byte(group)})
	pending := make(map[datagroup.Partition]bool)
	for _, p := range resp.GetPartitions() {
		pending[decodePartition(p)] = true
	}
	return pending, err
}

// States holds Kafka's names for the states of a transactional ID.
var States = []string{
	pb.State_EMPTY:           "Empty",
	pb.State_ONGOING:         "Ongoing",
	pb.State_PREPARE_COMMIT:  "PrepareCommit",
	pb.State_PREPARE_ABORT:   "PrepareAbort",
	pb.State_COMPLETE_COMMIT: "CompleteCommit",
	pb.State_COMPLETE_ABORT:  "CompleteAbort",
}

// Description describes a transactional ID and its latest transaction.
type Description struct {
	ID, User   string
	State      string // one of States
	Producer   Producer
	Timeout    time.Duration
	Started    time.Time             // zero unless the transaction is unfinished
	Partitions []datagroup.Partition // by topic ID and index; may include deleted topics
	Groups     []string
}

// Query selects transactional IDs. The zero value selects all.
type Query struct {
	IDs        []string
	Unfinished bool // only those with a transaction that is open or lacks markers
}

// List describes the transactional IDs of a tenant, by name.
func (s *Service) List(ctx context.Context, tenant string, q Query) ([]Description, error) {
	t, home, err := s.home(tenant)
	if err != nil {
		return nil, err
	}

	req := &pb.ListRequest{Tenant: t, Unfinished: q.Unfinished}
	for _, id := range q.IDs {
		req.Ids = append(req.Ids, []byte(id))
	}

	resp, err := s.at(home).List(ctx, req)
	var list []Description
	for _, item := range resp.GetItems() {
		r := item.Record
		d := Description{
			ID:       string(item.Id),
			User:     string(r.User),
			State:    States[r.State],
			Producer: decodeProducer(r.Producer),
			Timeout:  time.Duration(r.Timeout) * time.Millisecond,
		}
		if unfinished(r) {
			d.Started = time.UnixMilli(r.Started)
		}

		for _, p := range r.Partitions {
			d.Partitions = append(d.Partitions, decodePartition(p))
		}
		for _, g := range r.Groups {
			d.Groups = append(d.Groups, string(g.Name))
		}
		list = append(list, d)
	}
	return list, err
}
