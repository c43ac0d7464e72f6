package node

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/kernel/placement"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Config configures a Node. All callbacks are required and may run before Open returns.
type Config struct {
	DataDir    string    // created if missing
	FS         vfs.FS    // nil means the operating system's
	KV         *kv.Store // nil opens a store that the node owns
	NodeID     string    // empty means the stored ID, or a random one
	Version    string
	Cluster    Cluster
	Limits     placement.Limits
	CacheBytes int64            // memory for records not yet flushed to segments
	Now        func() time.Time // nil means kernel.Now

	Logger     zerolog.Logger
	Registerer prometheus.Registerer // may be nil
	Traffic    prometheus.Collector  // client metrics, exported with the node's own
	Discards   *kernel.Discards

	Serving      func() bool // reports whether a broker is running on this node
	OnLeadership func()      // called after a leadership change in either group
	OnFailure    func(error) // called when the replicas fail permanently

	// Callbacks of the durable data group.
	OnDeadLetters func(*placement.Burial)
	OnKV          func(index uint64, written []placement.KV)
	OnCorruption  func(kernel.TopicID, int32, placement.Damage)
}

// Cluster configures communication between nodes.
type Cluster struct {
	// Listen is the cluster listener's host:port. Empty or "off" disables clustering.
	Listen string
	// Advertise is the address given to peers; empty means the listener's.
	Advertise string
	// Join lists seed addresses that a new node asks for admission.
	Join []string
	// MultiNode marks the node as part of a multi-node cluster even without Join. An empty
	// node then listens briefly for an existing cluster before it bootstraps one.
	MultiNode bool
	// TLS secures traffic between nodes. It may be nil only on loopback.
	TLS *cluster.TLS
	// Listeners maps listener names to the addresses advertised to clients.
	Listeners map[string]string
	// Rejoin makes a member with a corrupt log or checkpoint rejoin as a new node instead
	// of refusing to start.
	Rejoin bool
	// Heartbeat is how long followers wait for the leader before an election; 0 means 1 s.
	Heartbeat time.Duration
}
