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

// Cluster is how a node and the others of its cluster reach each other.
type Cluster struct {
	// Listen is where others reach this one, host:port; "" or "off" opens no socket:
	// there are no others.
	Listen string
	// Advertise is the address that others are told; "" = that of the socket.
	Advertise string
	// Join are addresses of other nodes. A node that is new asks them to be let in.
	Join []string
	// Several says that the node is meant to be one of several, also without Join. With an empty
	// directory it listens for a moment whether a cluster misses it, before it founds one.
	Several bool
	// TLS protects what nodes say to each other; nil is possible on the loopback only.
	TLS *cluster.TLS
	// Fronts are the addresses that clients are told, by listener.
	Fronts map[string]string
	// Rejoin has a member whose log or checkpoints are damaged join its cluster again as a
	// new node; without, it does not start.
	Rejoin bool
	// Heartbeat is how long nodes hear nothing of a leader before they elect another;
	// 0 = 1 s.
	Heartbeat time.Duration
}
