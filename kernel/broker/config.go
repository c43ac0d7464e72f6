package broker

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/access"
	"github.com/trivium-mq/trivium/kernel/auth"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Config configures a broker and its node.
type Config struct {
	// DataDir is the node's directory. It is made if missing.
	DataDir string
	// FS is the file system; nil means the operating system's. With a custom FS and a nil
	// KV, the KV state is kept in memory.
	FS vfs.FS
	KV *kv.Store
	// NodeID names the node; "" = the name in the directory, or a new one.
	NodeID  string
	Version string // program version
	Logger  zerolog.Logger
	// Registerer takes the metrics; nil = none.
	Registerer prometheus.Registerer
	Cluster    node.Cluster
	Settings   *Settings // nil = DefaultSettings
	// Admin is created or reset at each start. On first start it replaces guest.
	Admin  access.Admin
	Limits Limits
	Tables Tables           // nil = records have no typed headers
	Now    func() time.Time // nil = time.Now
}

// Settings holds the operator's behaviour options.
type Settings struct {
	// RetentionBudget is how many bytes of default queue replay history the node keeps; 0 =
	// a fifth of the volume, at most 50 GiB.
	RetentionBudget int64
	// AutoCreateTopics lets Kafka clients create topics on first use, with
	// AutoCreatePartitions partitions.
	AutoCreateTopics     bool
	AutoCreatePartitions int32
	// AutoCreateQueues lets a publish to the default exchange make the queue.
	AutoCreateQueues bool
	// Anonymous admits clients without credentials: as guest from loopback, or as
	// AnonymousUser, if set, from any address.
	Anonymous     bool
	AnonymousUser string
	// Logins configures throttling after failed logins.
	Logins auth.ThrottleLimits
}

// DefaultSettings are those of a node without configuration.
func DefaultSettings() *Settings {
	return &Settings{AutoCreateTopics: true, AutoCreatePartitions: 1, AutoCreateQueues: true, Anonymous: true}
}

// Limits bounds a node's resources. Zero fields take their defaults.
type Limits struct {
	Placement placement.Limits
	// MemoryBytes is the process memory limit. Publishers are blocked above 70 % of it; 0
	// means unlimited.
	MemoryBytes int64
	// CacheBytes is the memory for records not yet flushed to segments. Default 64 MiB.
	CacheBytes int64
	// Topics, Exchanges and Bindings of one tenant: 200,000, 100,000 and
	// 1,000,000.
	Topics, Exchanges, Bindings int
	// Partitions of one topic: MaxPartitions.
	Partitions int
	// Provisional is how many queues made by a publish, and neither declared
	// nor consumed yet, a tenant may have: 1,000.
	Provisional int
	// Sessions of one tenant: 1,000,000; Subscriptions of one session: 20,000.
	Sessions, Subscriptions int
	// SubscriptionBytes limits the total length of a session's filters (default 4 MiB), and
	// FilterLevels the levels of one (default 200), each of which is a routing table node.
	SubscriptionBytes, FilterLevels int
	// SystemInterval is the time between updates of the $SYS statistics (default 10 s).
	SystemInterval time.Duration
	// PacketIDs limits a session's inbound QoS 2 publishes awaiting PUBREL (default
	// 8,192), and AllPacketIDs those of the node (default 2,000,000). Each takes about 150
	// bytes.
	PacketIDs, AllPacketIDs int
	// Takeovers of one session per minute, after the first TakeoverBurst: 30 and 10. They
	// slow two clients with the same ID that keep displacing each other: a connection
	// waits, and is refused if the wait would exceed takeoverWait.
	Takeovers, TakeoverBurst int
	// Draining limits the consumers that a connection keeps for removed shared
	// subscriptions (default 256). Beyond it the oldest one's unacked deliveries are requeued.
	Draining int
	// Routes limits a tenant's topic routes (default 1,000), each of which has a goroutine
	// and buffers.
	Routes int
	// Retained messages of one tenant: 2,000,000, which with their names may take
	// RetainedBytes: 1 GiB. A publish that would exceed them is refused.
	Retained      int
	RetainedBytes int64
	// RetainedMemory is how many bytes of small retained messages a node keeps in
	// memory beside their names: 64 MiB. The others are read from the disk.
	RetainedMemory int64
	// BacklogBytes and BacklogAge limit a session's backlog per topic (default 256 MiB, 7
	// days). Beyond them the oldest messages are dropped.
	BacklogBytes int64
	BacklogAge   time.Duration
}

func (l Limits) withDefaults() Limits {
	def := func(v *int, d int) {
		if *v <= 0 {
			*v = d
		}
	}
	def(&l.Topics, 200_000)
	def(&l.Exchanges, 100_000)
	def(&l.Bindings, 1_000_000)
	def(&l.Partitions, MaxPartitions)
	def(&l.Provisional, 1000)
	def(&l.Sessions, 1_000_000)
	def(&l.Subscriptions, 20_000)
	def(&l.SubscriptionBytes, 4<<20)
	def(&l.FilterLevels, 200)
	if l.SystemInterval <= 0 {
		l.SystemInterval = 10 * time.Second
	}
	def(&l.PacketIDs, 8192)
	def(&l.AllPacketIDs, 2_000_000)
	def(&l.Takeovers, 30)
	def(&l.TakeoverBurst, 10)
	def(&l.Draining, 256)
	def(&l.Routes, 1000)
	def(&l.Retained, 2_000_000)
	if l.RetainedBytes <= 0 {
		l.RetainedBytes = 1 << 30
	}
	if l.CacheBytes <= 0 {
		l.CacheBytes = 64 << 20
	}
	if l.BacklogBytes <= 0 {
		l.BacklogBytes = 256 << 20
	}
	if l.BacklogAge <= 0 {
		l.BacklogAge = 7 * 24 * time.Hour
	}
	if l.RetainedMemory <= 0 {
		l.RetainedMemory = 64 << 20
	}
	return l
}

const (
	// provisionalTTL is how long a queue created by a publish lasts unless it is declared
	// or consumed.
	provisionalTTL = 24 * time.Hour
	// tombstoneTTL is how long a publish does not recreate a deleted exclusive or
	// auto-delete queue.
	tombstoneTTL = 10 * time.Minute
	// maxTombstones is the number of such names that a tenant remembers.
	maxTombstones = 100_000
	// takeoverWait is how long a connection may take to give up its session.
	takeoverWait = 5 * time.Second
	// stallBudget is the total time a publisher waits for non-durable subscribers with
	// full buffers, and stallRefill the time in which that budget refills. Waits up to
	// freeWait do not count: they indicate a fast publisher, not a slow subscriber.
	stallBudget = 2 * time.Second
	stallRefill = 30 * time.Second
	freeWait    = 100 * time.Millisecond
	// changeWait bounds a change of metadata: after it its outcome is unknown.
	changeWait = 30 * time.Second
	// commitWait bounds writes of consumer group offsets and metadata, during which the
	// client sends no heartbeats (Kafka's offsets.commit.timeout.ms).
	commitWait = 5 * time.Second
	// stampAfter is the longest time a session is offline before its expiry time is
	// persisted; until then a restart resets the countdown. The delay is an eighth of the
	// expiry if that is shorter, but at least stampSoonest, so that a quick reconnect
	// costs no write.
	stampAfter   = time.Minute
	stampSoonest = 100 * time.Millisecond
	stampShare   = 8
)
