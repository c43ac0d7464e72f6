// Package migration copies the topics of a Kafka cluster at their own offsets, with the offsets of its
// consumer groups and its ACLs.
//
// A tenant has at most one migration. It consists of the shovel shovel.MigrationName, which has the address
// of Kafka, and of the topics whose kernel.TopicMigration is in the state MigrationCopying. The shovel's
// runner copies all those topics through one client, at the leader of the tenant's home group.
//
// The invariants are:
//
//   - Only the migration writes to a topic while it is being copied.
//   - The position of a copy is the end of its partition, and an append takes effect only at that end. A
//     crash, a retry or a deposed leader therefore repeats no record.
//   - A copied group offset is never above the end of the copy, and never replaces one that was committed here.
//     Only Finish, which has compared the two sides, may do either.
//   - Nothing is written to Kafka.
//
// In this package, "here" means the Trivium cluster, and the two "sides" are Kafka and Trivium. An "obstacle" is a
// reason why a migration cannot finish yet. The methods of Service keep no state, and work on any node.
package migration

import (
	"context"
	"fmt"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/control/users"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
)

// Offset is the offset of a consumer group in a partition here.
type Offset struct {
	datagroup.Partition
	Offset   int64
	Metadata string
	Copied   bool // the migration has stored it, and no consumer has replaced it
}

// StoredGroup is a consumer group here.
type StoredGroup struct {
	Name    string
	Offsets []Offset
	Members int
}

// OffsetCopy holds the offsets to store for one group. Its fields mean the same as those of consumergroup.Copy.
type OffsetCopy struct {
	Offsets  []Offset
	Finished bool
	Replace  []kernel.TopicID
}

// Config holds the dependencies of a Service.
type Config struct {
	View           *metacache.View
	Groups         *datagroup.Client
	Publish        *publish.Service
	Quotas         *quota.Service
	Shovels        *shovel.Service
	Users          *users.Manager
	ConsumerGroups *consumergroup.Service
	Defaults       Defaults
	Dial           Dialer // nil turns migrations off
	Logger         zerolog.Logger
}

// Service starts, runs and ends migrations. It is safe for concurrent use.
type Service struct{ cfg Config }

// New returns a Service. It must be called before the host leads a group.
func New(cfg Config) *Service {
	s := &Service{cfg}
	cfg.Shovels.SetMigrator(s)
	return s
}

// concurrency is how many calls to data groups, or changes of the catalog, are in flight at once.
const concurrency = 32

// forEach calls fn for each item, several at a time, and waits for all calls.
func forEach[T any](items []T, fn func(T)) {
	var calls errgroup.Group
	calls.SetLimit(concurrency)
	for _, item := range items {
		calls.Go(func() error {
			fn(item)
			return nil
		})
	}
	_ = calls.Wait() // no call fails
}

// dial returns a client for the source of a migration.
func (s *Service) dial(spec *shovel.Spec) (Kafka, error) {
	if s.cfg.Dial == nil {
		return nil, kernel.NewError(kernel.CodeNotImplemented, "this broker cannot connect to Kafka")
	}
	return s.cfg.Dial(spec)
}

// sourceID returns the kernel.TopicMigration.Source for a topic of a cluster.
func sourceID(cluster string, t *SourceTopic) string { return cluster + "/" + t.ID.String() }

// migrated returns the topics of a tenant that have or had a migration.
func (s *Service) migrated(tenant string) (topics []*kernel.Topic) {
	s.cfg.View.State().TopicsOf(tenant, func(t *kernel.Topic) {
		if t.Migration != nil {
			topics = append(topics, t)
		}
	})
	return topics
}

// position is how far a partition is copied.
type position = datagrouppb.CopyResponse

// write sends a range of copied offsets to the leader of a partition, and returns the partition's position. It looks up
// the partition's data group on each call, because a split may move the partition. An empty range only asks for the
// position.
func (s *Service) write(ctx context.Context, p datagroup.Partition, req *datagrouppb.CopyRequest) (*position, error) {
	state := s.cfg.View.State()
	t, ok := state.TopicByID(p.Topic)
	if !ok {
		return nil, topology.NoTopic(p.Topic.String())
	}

	req.Partition, req.Revision = p.Proto(), state.Revision()
	at, err := s.cfg.Groups.Ops(t.LocationOf(p.Index)).Copy(ctx, req)
	if err != nil {
		return nil, fmt.Errorf("topic '%s', partition %d: %w", t.Name, p.Index, err)
	}
	return at, nil
}
