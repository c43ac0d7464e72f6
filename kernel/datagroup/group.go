// Package datagroup is the broker's access to the data groups, wherever their leaders are.
//
// A data group knows topics and share groups, but no user, exchange or connection. [Group] has
// a local implementation in package leader, which is called without encoding, and a remote one
// here. A [Client] chooses between them and is the only place where appends are retried and
// consumers rejoin after a failover.
//
// DESIGN.md follows a delivery, its ack and a publish through a failover and a split.
package datagroup

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
)

// Group is the message path of one data group. It is safe for concurrent use. All other
// operations are calls of the service in datagrouppb.
type Group interface {
	// Wait delays a publisher while too many bytes are in flight, for at most two seconds or
	// until stop is closed. It returns kernel.ErrBusy if the group is then still so far behind
	// that the publisher must wait again before it appends.
	Wait(stop <-chan struct{}) error
	// Congested reports whether Wait would delay a publisher now. It does not block.
	Congested() bool
	// Append stores a in one log entry, in the order of the calls, and copies what it keeps.
	// An error means that nothing was stored. Otherwise done, which may be nil, gets exactly
	// one outcome, possibly within the call. After kernel.ErrBusy the caller may Wait and try again.
	Append(a *Append, done kernel.Completion, token uint64) error
	// Join adds a consumer to a share group. to may be nil for a pull or fetching consumer.
	// Errors: CodeNotFound, CodeAccessRefused (exclusive use), CodeFenced (session epoch).
	Join(ctx context.Context, req *JoinRequest, to kernel.Receiver) (Consumer, error)
}

// Leader is the Group of one term on the node that leads.
type Leader interface {
	Group
	// SyncAcks waits until the acks that all consumers have made so far are committed.
	SyncAcks(ctx context.Context) error
	// Alone reports whether no other node can become the leader, so that this node's appends need no
	// numbers. It does not block or allocate.
	Alone() bool
	// NewSender returns the Completion for the appends of one stream of a Client. Their tokens are their
	// numbers, from first on. done gets their outcomes.
	NewSender(client, first uint64, done kernel.Completion) Sender
}

// Sender logs the numbers of a stream's appends. Package store documents its implementation.
type Sender interface {
	kernel.Completion
	// Recall returns the outcomes of the client's earlier appends that were applied, from a number on.
	// The others never will be.
	Recall(ctx context.Context, from uint64) ([]kernel.Result, error)
	// Forget reports that the client will not ask for the outcomes below floor.
	Forget(floor uint64)
	// Close makes later appends fail with CodeUnavailable.
	Close()
}

// Partition names a partition of a topic.
type Partition struct {
	Topic kernel.TopicID
	Index int32
}

// Targets is an immutable set of partitions in one data group. Reusing it saves the lookups.
type Targets struct {
	Partitions []Partition
	// Revision is a catalog revision at which all partitions existed. A leader that has not
	// applied it yet waits, so that it does not mistake a new topic for a deleted one.
	Revision uint64
	// Copies is set if the only partition is that of an inbox topic. It is the length that kernel.Topic.Copies had when
	// the message was routed. A longer list means that a split has since copied the topic, and the copies need the
	// message too.
	Copies int
	// Resolved is the leader's cache. Only package leader uses it.
	Resolved atomic.Value

	placement atomic.Pointer[placement] // the Client's cache
}

// firstTopic returns the topic of the first partition, or zero if there is none. t may be nil.
func (t *Targets) firstTopic() kernel.TopicID {
	if t == nil || len(t.Partitions) == 0 {
		return kernel.TopicID{}
	}
	return t.Partitions[0].Topic
}

// Append is one write. It has a Record, a Batch, or only Puts. An empty one only starts a commit.
type Append struct {
	// Targets may be nil if there are only Puts. A deleted partition counts as stored.
	Targets *Targets
	Record  *kernel.Record
	// Batch is a validated RecordBatch v2. The first target checks the batch's producer sequence and provides the offset
	// of the outcome. The other targets store the batch only if the first does.
	Batch []byte
	// Transaction is set if Batch is transactional. There is then one target.
	Transaction Transaction
	// FirstSequence applies to a Batch with a producer ID. The leader ignores it before cluster version 3.
	FirstSequence kernel.FirstSequence
	// Forward lists the topics whose partitions among the targets keep the Record or Batch for the MQTT subscribers of
	// their names. The writer must be allowed to publish to those subscribers. The slice is immutable.
	Forward []kernel.TopicID
	// Key applies to a Record. Its ID also applies to a Batch without a producer ID.
	Key  kernel.IdempotencyKey
	Puts []kernel.KV
	// Names is set if the only target is a topic of kind kernel.Inbox. The leader stores the Record
	// or Batch only if a subscription matches one of the names, and otherwise reports
	// kernel.Result.Unmatched. The slice and its strings are immutable.
	Names []kernel.InboxName
	// More is kernel.PublishOptions.More.
	More bool
	// Burst, if not nil, lets the group defer the start of its commit. If the outcome is reported within the call, the group
	// may leave out the Flush, so the caller must flush done when the burst ends. It is not sent to other nodes.
	Burst *kernel.Burst
	// Unconfirmed says that no client gets a confirm of the append, and that its publisher has no earlier one in flight.
	// The leader may then report success before the message is durable, or without storing it. The flag is honored only
	// when the local leader is called directly, because the next leader could not tell whether to repeat such an append.
	Unconfirmed bool
	// FailFast makes the append fail with CodePressure if it was queued and its leader stays short
	// of disk space or memory. Otherwise it waits until the shortage ends.
	FailFast bool
	// CanWait says that the caller repeats the append after kernel.ErrBusy. A large one then waits for the node's other large
	// appends. Only the groups of a Client use it.
	CanWait bool
	// Sequence may be nil. Only the groups of a Client use it.
	Sequence *Sequence
}

// Transaction identifies the ongoing transaction of a batch. The coordinator has confirmed that the batch's partition is
// part of that transaction. The partition refuses the batch with CodeFenced if it knows a later epoch of the producer,
// and with CodePrecondition if the transaction has ended there or another one is open. A marker that overtakes the batch
// thus leaves no transaction hanging (KIP-890).
type Transaction struct {
	ID string // the transactional ID, for listings
	// Number is above 0, and higher than that of each earlier transaction of the producer ID.
	Number uint64
}

// JoinRequest describes a new consumer.
type JoinRequest struct {
	Topic kernel.TopicID
	Group string // kernel.ShareGroupAddress.Group, or empty for the inbox of Options.Session
	// Revision is a catalog revision at which the share group existed.
	Revision uint64
	Options  kernel.ConsumerOptions
	// Partitions lists the partitions that the consumer expects in the data group. The join fails with CodeNotFound if
	// one is not there.
	Partitions []int32
	// Prepare, if not nil, runs on the consumer's node before each join in a data group.
	Prepare func(context.Context, kernel.Location) error
	// IgnoreFailures, which may be nil, is read on the consumer's node when the consumer leaves. If it is true, the records
	// that the consumer holds do not count as failed deliveries.
	IgnoreFailures *atomic.Bool
	// Connection identifies the consumer's client in listings.
	Connection kernel.ConnectionID
	// SessionEpoch numbers the connection of Options.Session. Joining ends the session's consumers of
	// earlier epochs in that share group.
	SessionEpoch uint64
	// ID is the same in each join of a consumer, and tells it from all others. The Client sets it.
	ID uint64
	// Rejoin says whether the consumer has joined before.
	Rejoin Rejoin
	// Held lists the records that a consumer that rejoins has received, except those whose acks
	// are known to be committed. They are reclaimed before any delivery; a kernel.Holder is told
	// which ones were not.
	Held []kernel.RecordID
	// Remote is set for a consumer on another node.
	Remote bool
}

// NoOffset is the offset of a delivery from an inbox that has not stored the message. Such a delivery is alone in its
// batch. Settling it has no effect, and it is never delivered again.
const NoOffset = -1

// Rejoin is the reason for a join.
type Rejoin uint8

// The reasons for a join.
const (
	FirstJoin Rejoin = iota
	LaterJoin        // the consumer has lost its leader, or only the stream to it
)

// IsInbox reports whether the consumer reads the inbox of Options.Session in the kernel.Inbox
// topic Topic. The partition of such a delivery is the number of its subscription.
func (r *JoinRequest) IsInbox() bool { return r.Group == "" && r.Options.Session != "" }

// Abandoner is a Consumer that can be removed without its client's consent, because its node
// is unreachable or it is about to join again.
type Abandoner interface {
	// Abandon removes the consumer as Leave does, except that an auto-delete queue waits for the consumer to return. It
	// may follow Leave, and then does nothing.
	Abandon()
}

// MaxClaimPeriod ends the wait for the claims of a process which neither answers nor ends, for example
// because the catalog has no quorum. It is shorter than rpc.Timeout so that the requests that wait still succeed.
const MaxClaimPeriod = 28 * time.Second

// Suspender is a Consumer that can wait for its node, after the stream to that node has ended.
type Suspender interface {
	// Suspend ends delivery. The consumer keeps its records and its role, and a join with the same
	// JoinRequest.ID takes them over.
	Suspend()
	// After Suspend, Abandon and Leave count no failed delivery, and do nothing once a join has taken over.
	Abandoner
}

// Consumer is one client of a share group. It is safe for concurrent use. Methods that wait
// must not be called from the Receiver.
type Consumer interface {
	// Credit allows n more deliveries; a negative n withdraws unused credit. It never blocks.
	Credit(n int)
	// SetCapacity says how many unsettled records the client would hold, including those that it has, or
	// kernel.UnlimitedCapacity. Credit may be granted in smaller steps, so length limits and TTLs use the capacity to
	// spare the records that the client still has room for. The capacity is 0 at first, so that only the credit counts.
	// It never blocks.
	SetCapacity(n int)
	// Settle settles the records first..last that the consumer holds. It never blocks.
	Settle(o kernel.Outcome, partition int32, first, last int64)
	// SettleAck is Settle for an ack that may have a due time.
	SettleAck(a kernel.Ack)
	// Commit applies acks as Settle does, and waits until they and all earlier acks are durable. It keeps waiting across
	// a leader change. It fails if the consumer has lost one of the records.
	Commit(ctx context.Context, acks []kernel.Ack) error
	// Acquire takes up to max records without credit and passes them to fn, with the number
	// that are still ready. fn is not called if a kernel.FlowController defers the records.
	Acquire(max int, fn func(batch []kernel.Delivery, ready int64)) error
	// SetSharedPrefetch puts the consumer under a shared limit, unless it has one. held returns
	// its unacked count and is called while delivery is paused.
	SetSharedPrefetch(pool *kernel.SharedPrefetch, held func() int)
	// ReplayStart returns the first offset that a replaying consumer reads in each partition, or
	// nil for a consumer that competes.
	ReplayStart() []int64
	// Stop ends delivery and keeps the unacked records. Leave also requeues them. No Deliver
	// call follows either, and an auto-delete queue without consumers is deleted before they
	// return. Both are idempotent, and wait for a Deliver call in progress, whose acks take effect.
	// Both end the role of a single active consumer, so records that must keep their order are
	// requeued before Stop.
	Stop()
	Leave()

	// Outbound QoS 2. The outcomes go to the kernel.QoS2Receiver; none of these block. A bind or accept
	// that loses its leader is repeated at the next one, so both are idempotent.
	BindQoS2(id kernel.QoS2ID, partition int32, offset int64)
	AcceptQoS2(id kernel.QoS2ID, partition int32, offset int64)
	RejectQoS2(id kernel.QoS2ID, partition int32, offset int64)
	CompleteQoS2(id kernel.QoS2ID)
	// Reacquire takes back records that the session held, unless another consumer has them.
	// It waits for a delivery in progress, even if records is empty.
	Reacquire(records []kernel.RecordID) []bool
	// Read calls fn with one record and reports whether it exists. An error means that this
	// is unknown.
	Read(r kernel.RecordID, fn func(*kernel.View)) (ok bool, err error)
}
