package kernel

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"math"
	"slices"
	"strings"
	"time"
)

// DefaultTenant is the tenant named "/".
const DefaultTenant = "/"

// TopicKind tells the name spaces of topics apart. Queues and Kafka topics are
// Plain; the other kinds store messages for MQTT subscriptions.
type TopicKind uint8

// The kinds of topic.
const (
	Plain  TopicKind = iota // a log of exactly that name
	Filter                  // fed by every publish whose name the filter matches
	Linked                  // a Filter without wildcards that also gets writes to the Plain topic of its name
	Delay                   // internal: holds the messages that wait in delayed exchanges
	Inbox                   // internal: holds the messages for the persistent MQTT sessions of one data group
)

// TopicID is a topic's UUID. A recreated topic gets a new one, so it never receives
// messages meant for its predecessor.
type TopicID [16]byte

// NewTopicID returns a random UUID (version 4).
func NewTopicID() (id TopicID) {
	_, _ = rand.Read(id[:]) // never fails
	id[6] = id[6]&0x0f | 0x40
	id[8] = id[8]&0x3f | 0x80
	return id
}

// String returns the UUID in hexadecimal.
func (id TopicID) String() string { return hex.EncodeToString(id[:]) }

// QueueType is the declared queue type. All types share one implementation; the type
// affects equivalence checks, limits and listings.
type QueueType uint8

// The queue types.
const (
	Classic QueueType = iota
	Quorum
	Stream
)

var queueTypeNames = []string{Classic: "classic", Quorum: "quorum", Stream: "stream"}

// String returns the type's name, as in x-queue-type.
func (t QueueType) String() string { return queueTypeNames[min(t, Stream)] }

// ParseQueueType returns the type with the given name.
func ParseQueueType(name string) (t QueueType, ok bool) {
	i := slices.Index(queueTypeNames, name)
	return QueueType(max(i, 0)), i >= 0
}

// Retention controls how long settled records and deduplication IDs are kept. A record is settled once a share group
// has finished with it.
type Retention struct {
	// Delete drops a record as soon as every owner group has settled it.
	Delete bool
	// Age is how long after append a settled record stays, 0 = no limit.
	Age time.Duration
	// Bytes limits a partition's settled records, 0 = no limit. As in Kafka, the oldest batch
	// is deleted only if that many bytes remain. See also RetainNoBytes.
	Bytes int64
	// Dedup is how long the ids of messages are remembered (DedupID), 0 =
	// DefaultDedup, negative = not at all.
	Dedup time.Duration
	// Evictable marks the default replay history of a queue, which the node's
	// retention budget or a disk alarm may delete early. Every other
	// retention is kept even if the disk fills up.
	Evictable bool
	// Compaction is derived from the topic's settings; see TopicConfig.Cleanup. It is zero
	// in Topic.Retention.
	Compaction Compaction
	// LogAppendTime gives new records the time of their append as their timestamp. Like
	// Compaction, it is derived from the topic's settings.
	LogAppendTime bool
	// NotesTimeOrder makes the partitions note their late records, so that a search can stop at the end of a period.
	// It is derived from the kind of the topic, and needs cluster version 2.
	NotesTimeOrder bool
}

// RetainNoBytes is the Retention.Bytes that keeps no settled record.
const RetainNoBytes = 1

// Compaction controls the removal of records for which a later record with the same key
// exists. Records that an owner group has not settled are never removed. Ages are
// measured from record timestamps, as in Kafka, or from the append if that is earlier.
type Compaction struct {
	Enabled bool
	// DirtyRatio is the uncompacted fraction of a partition's bytes that starts a
	// compaction.
	DirtyRatio float64
	// MinLag is the age below which a record is not compacted. MaxLag is the age at which
	// it starts a compaction regardless of DirtyRatio.
	MinLag, MaxLag time.Duration
	// TombstoneAge is how long a record with a null value stays after its first compaction.
	TombstoneAge time.Duration
	// Only flushed records can be compacted. A flush is requested when a partition's
	// unflushed records reach FlushAge or FlushBytes.
	FlushAge   time.Duration
	FlushBytes int64
}

// Default retentions of new topics.
var (
	RetainDay  = Retention{Age: 24 * time.Hour, Bytes: 1 << 30, Evictable: true} // durable declared queues
	RetainWeek = Retention{Age: 7 * 24 * time.Hour}                              // Kafka topics
	RetainUsed = Retention{Delete: true}                                         // topics made by a subscription, volatile queues
)

// zeroRetentionAge is how long a topic with a retention of 0 keeps records that no
// group settles. It is Kafka's default log.retention.check.interval.ms.
const zeroRetentionAge = 5 * time.Minute

// RetainMillis returns the retention for Kafka's retention.ms. A negative value,
// or one too large for a time.Duration, is unlimited.
func RetainMillis(ms int64) Retention {
	switch {
	case ms < 0 || ms > math.MaxInt64/int64(time.Millisecond):
		return Retention{}
	case ms == 0:
		return Retention{Delete: true, Age: zeroRetentionAge}
	}
	return Retention{Age: time.Duration(ms) * time.Millisecond}
}

// Millis returns the age limit as Kafka's retention.ms: -1 is unlimited, and 0 deletes records once they are settled.
func (r Retention) Millis() int64 {
	if r.Delete {
		return 0
	}
	return cmp.Or(r.Age.Milliseconds(), -1)
}

// Limits returns the values of RetentionMs and RetentionBytes that describe r.
func (r Retention) Limits() map[string]int64 {
	return map[string]int64{RetentionMs: r.Millis(), RetentionBytes: cmp.Or(r.Bytes, -1)}
}

// RetentionLimit is the value of RetentionMs or RetentionBytes that is in force for a topic.
type RetentionLimit struct {
	Value  int64
	Source string // one of the constants below
	Policy string // the name of the policy or operator policy, for SourcePolicy
}

// The sources of a RetentionLimit.
const (
	SourceDefault  = "default"
	SourceArgument = "argument"
	SourceSetting  = "setting"
	SourcePolicy   = "policy"
	// SourceInherited is a limit that a queue's argument or policy gave, and that the topic keeps although that has ended.
	SourceInherited = "inherited"
)

// Topic is one named log of 1..n partitions. Values are immutable snapshots.
type Topic struct {
	ID         TopicID
	Tenant     string
	Name       string
	Kind       TopicKind
	Partitions int32
	Retention  Retention // without policies; metacache.View.Retention returns the one in force
	Config     TopicConfig
	Location   Location // the data group that stores it, or partition 0 if Spread is set
	Internal   bool     // hidden from clients' listings
	Auto       bool     // created by a subscription, or left by a queue; deleted with its last group

	// Spread holds the data group of each partition of a topic with placement=spread, and is
	// nil for other topics. Each of those groups runs the share groups for its own partitions.
	Spread []uint32
	// Log is set on a topic that was created as a topic: by a request, by a Kafka producer or for an exchange log.
	// Only such a topic stays a destination when a queue on it is deleted. It also keeps its bindings, unless IsUnclaimed.
	Log bool
	// Kept is set on a topic without Log whose history must outlive its share groups, because a Kafka client uses it
	// or a user has configured it. It has no effect on routing. Together with Log, it means IsUnclaimed.
	Kept bool
	// Fetched is set on a topic without Log once a Kafka consumer has read the topic or committed an offset in it. So a
	// topic with neither Log nor Fetched has no consumer group.
	Fetched bool
	// Produced is set on a topic without Log once a Kafka producer has written to it while it had no queue.
	Produced bool
	// Transactional is set before the first Kafka transaction writes to the topic. The leaders of its
	// partitions then forward records to the MQTT subscribers of its name, in the order of the log.
	Transactional bool
	// QueueDeleted is set once the topic has outlived a queue of its name. Later queues of that name start at the end
	// of the log.
	QueueDeleted bool
	// Isolated is set on a Plain topic whose creator was not allowed to subscribe to the MQTT topic of the same name.
	// MQTT publishes do not reach it by name. The flag is never set after the topic's creation, because the readers of
	// the topic would then escape the rules for its MQTT messages.
	Isolated bool
	// Creator is the user who created an Isolated topic, if that is known. That user may clear Isolated.
	Creator string
	// Queue is set once the topic was declared as a queue: it then has its own
	// share group of the same name.
	Queue *Queue
	// ExpiresAt is set on a provisional topic, which a publish created before any declaration.
	// The topic is deleted then unless it was declared, bound or read.
	ExpiresAt time.Time
	// Filters is set on an Inbox topic. It is sorted, and matches every topic name that a
	// subscription of the topic's sessions matches, and possibly others.
	Filters []string
	// Copies lists the Inbox topics that splits have made from this one, oldest first. A message that was routed to
	// this topic before a copy existed must reach that copy too.
	Copies []TopicID
	// DefaultPlacement is set if the Placement in Config is the broker's default, and no user has chosen it.
	DefaultPlacement bool
	// Migration is set once a migration has begun to copy a Kafka topic into the topic. It is never
	// cleared, because the log keeps the gaps of its source.
	Migration *TopicMigration
	// Collector is set on the queue in which a shovel collects messages.
	Collector *Collector
}

// KeepsHistory reports whether the topic stays until it is deleted as a topic.
func (t *Topic) KeepsHistory() bool { return t.Log || t.Kept }

// IsDurableSubscription reports whether the topic is the queue that the broker has named for a durable STOMP
// subscription.
func (t *Topic) IsDurableSubscription() bool {
	return t.Queue != nil && t.Queue.Durable && strings.HasPrefix(t.Name, SubscriptionPrefix)
}

// IsOnlyQueue reports whether the topic exists for a declared queue: it was not created as a topic, and no Kafka
// producer has written to it before the declaration.
func (t *Topic) IsOnlyQueue() bool { return t.Queue != nil && !t.Log && !t.Produced }

// ProvisionalNote ends the error of a passive declare for a queue that only a publish has created. A publisher can tell
// from it that its messages are stored.
const ProvisionalNote = ", except for a provisional one"

// IsUnclaimed reports whether a Kafka client has created the topic merely by asking for its name, as readers do, and
// nobody has used it as a topic of their own since: by creating it, or by binding or producing to it while it had no queue.
func (t *Topic) IsUnclaimed() bool { return t.Log && t.Kept }

// OwnsRetention reports whether the retention belongs to the topic, so that the arguments and policies of a queue can
// only extend it. The history that a deleted queue has left belongs to the next queue of that name.
func (t *Topic) OwnsRetention() bool {
	isRedeclared := t.QueueDeleted && t.Queue != nil
	return t.Log || t.Produced || (t.Kept && !isRedeclared)
}

// Volatile reports whether the topic's records belong to one process and end with it.
func (t *Topic) Volatile() bool { return t.Location.IsProcess() }

// LocationOf returns the location of a partition, or t.Location if the partition does not exist.
func (t *Topic) LocationOf(partition int32) Location {
	if partition >= 0 && int(partition) < len(t.Spread) {
		return Location{Group: t.Spread[partition]}
	}
	return t.Location
}

// Locations returns the distinct locations of the topic's partitions, starting with t.Location.
func (t *Topic) Locations() []Location {
	list := []Location{t.Location}
	for _, group := range t.Spread {
		if l := (Location{Group: group}); !slices.Contains(list, l) {
			list = append(list, l)
		}
	}
	return list
}

// StoredAt reports whether l stores a partition of the topic.
func (t *Topic) StoredAt(l Location) bool {
	return l == t.Location || slices.Contains(t.Spread, l.Group)
}

// PartitionsAt returns the partitions that l stores, in ascending order.
func (t *Topic) PartitionsAt(l Location) (indexes []int32) {
	for i := range t.Partitions {
		if t.LocationOf(i) == l {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// ErrNeedsOneLeader returns the CodePrecondition for a feature of a queue that a spread topic cannot have.
func (t *Topic) ErrNeedsOneLeader(queue, feature string) error {
	return Errorf(CodePrecondition, "queue", queue,
		"%s needs one leader for all partitions, so queue '%s' cannot have it while topic '%s' has %s=%s",
		feature, queue, t.Name, Placement, PlacementSpread)
}

// Visible reports whether other connections and protocols may reach the topic
// by its name.
func (t *Topic) Visible() bool {
	return !t.Internal && (t.Queue == nil || !t.Queue.Exclusive)
}

// HasMQTTName reports whether MQTT clients can publish to a topic of the same name.
func (t *Topic) HasMQTTName() bool {
	return t.Kind == Plain && t.Visible() && !t.IsCollector() && !HasWildcard(t.Name)
}

// Queue holds the properties of a queue declaration.
type Queue struct {
	Type       QueueType
	Durable    bool
	AutoDelete bool
	Exclusive  bool
	Owner      ConnectionID // of an exclusive queue, else 0
	Arguments  []Argument   // the accepted ones, sorted by name
	// Declarer's current permissions decide which MQTT topics and shared names the queue's dead letters
	// may reach.
	Declarer Owner
	// ByRule is set if only an MQTT rule allowed the dead-letter exchange, which is then ExchangeTopic. The dead
	// letters may use only the keys that the declarer may publish with.
	ByRule bool
	// Implicit marks a durable queue that was declared for a client that only named it. No client has
	// chosen its durability, so a declaration of a non-durable queue is accepted too.
	Implicit bool
}
