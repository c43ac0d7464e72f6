package migration

import (
	"context"
	"errors"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Dialer returns a client for the Kafka cluster that is the source of a shovel. It need not connect. Its
// errors, and those of the client, must not contain passwords.
type Dialer func(spec *shovel.Spec) (Kafka, error)

// Kafka reads from a Kafka cluster, and changes nothing there. It must be safe for concurrent use.
type Kafka interface {
	// Topics returns the cluster's ID and its topics without the internal ones, by name. It does not set
	// the offsets of their partitions.
	Topics(ctx context.Context) (cluster string, topics []*SourceTopic, err error)
	// ListOffsets sets the offsets or the error of each partition of the topics.
	ListOffsets(ctx context.Context, topics []*SourceTopic)
	// DescribeSettings sets the settings or the error of each topic.
	DescribeSettings(ctx context.Context, topics []*SourceTopic)
	// Fetch reads committed records, and sets the result of each read. If there are none, it waits for at
	// most wait. The reads at the front take precedence.
	Fetch(ctx context.Context, reads []*Read, wait time.Duration)
	// Groups returns the groups with their offsets. With final, it also tells which topics their members
	// read, share groups have their start offsets, and a group has an error while a transaction holds one of
	// its offsets.
	Groups(ctx context.Context, final bool) ([]Group, error)
	// ACLs returns all ACLs. The error is ErrNoAuthorizer if the cluster checks none, and ErrACLsRefused if the user
	// may not list them.
	ACLs(ctx context.Context) ([]ACL, error)
	// SCRAMUsers returns the names of the users that have SCRAM credentials.
	SCRAMUsers(ctx context.Context) ([]string, error)
	// BrokerSettings returns the settings of one broker, without the secret ones.
	BrokerSettings(ctx context.Context) (map[string]string, error)
	Close()
}

// SourceTopic is a topic in Kafka.
type SourceTopic struct {
	Name       string
	ID         kernel.TopicID    // zero before Kafka 2.8
	Partitions []SourcePartition // by index
	Replicas   int
	// Settings holds the settings that were set on the topic, and the broker's defaults that have an effect here and
	// differ from Trivium's.
	Settings map[string]string
	Err      error
}

// SourcePartition is a partition in Kafka.
type SourcePartition struct {
	Leader, LeaderEpoch int32
	Start, Stable, End  int64 // Stable is the last stable offset, and End the high watermark
	Err                 error
}

// Read is the read of one partition.
type Read struct {
	Topic     *SourceTopic
	Partition int32
	Offset    int64
	Epoch     int32 // the leader epoch of the offset before, or -1
	MaxBytes  int32 // 0 is the default; the first batch of a response may exceed it

	// The result. Batches are as Kafka has stored them, and the last may be cut off. The caller may change them.
	Batches []byte
	Aborted []datagroup.AbortedTransaction
	Stable  int64
	Err     error
}

var (
	// ErrDiverged is the result of a Read whose epoch ends below its offset in Kafka (KIP-595).
	ErrDiverged = errors.New("the log has diverged")
	// ErrNoAuthorizer is Kafka's SECURITY_DISABLED.
	ErrNoAuthorizer = errors.New("no authorizer is configured")
	// ErrACLsRefused is Kafka's CLUSTER_AUTHORIZATION_FAILED for a listing of ACLs.
	ErrACLsRefused = errors.New("the user is not authorized")
)

// Group is a consumer group, a share group or another kind of group in Kafka.
type Group struct {
	Name    string
	Share   bool
	Offsets []GroupOffset
	// Active is set if it has members. Assigned holds the topics that they read. It is nil if that is unknown.
	Active   bool
	Assigned map[string]bool
	Err      error
	// Unread holds the topics whose offsets Err is about, if Kafka has named them.
	Unread []string
}

// GroupOffset is a committed offset, or the start offset of a share group.
type GroupOffset struct {
	Topic     string
	Partition int32
	Offset    int64
	Metadata  string
}
