package config

import (
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/metasvc/cluster"
)

// Cluster configures communication between nodes.
type Cluster struct {
	Listen    Address       `key:"listen" default:"off" flag:"cluster" about:"listen address for other nodes (''host:port'' or off); defaults to 127.0.0.1:7420 when cluster.join is set"`
	Advertise string        `key:"advertise" flag:"advertise" about:"''host:port'' at which other nodes reach this node; empty uses cluster.listen"`
	Join      []string      `key:"join" flag:"join" about:"seed nodes of the cluster to join (''host:port,...''); the first seed creates the cluster once a majority of the seeds has started with empty data"`
	Standby   bool          `key:"standby" default:"false" flag:"standby" about:"join with an empty data directory as the standby, which copies everything and serves no clients until trivium promote"`
	CA        string        `key:"ca" about:"PEM ''file'' with the CA certificate that signed all node certificates; required unless the cluster uses only loopback addresses"`
	Cert      string        `key:"cert" about:"PEM ''file'' with this node's cluster certificate, issued for the name trivium-node-ID"`
	Key       string        `key:"key" about:"PEM ''file'' with the private key of cluster.cert"`
	Rejoin    string        `key:"rejoin" advanced:"true" default:"auto" choice:"auto|off" about:"action when a cluster member finds its log or checkpoints corrupt: auto moves them aside and rejoins as a new node, off refuses to start"`
	Instance  string        `key:"instance" advanced:"true" about:"''ID'' of the pod or machine that runs the node; a removed node that starts with a new one moves its data aside and joins again; empty keeps it out"`
	Heartbeat time.Duration `key:"heartbeat" default:"500ms" min:"100ms" max:"30s" about:"time without contact to the leader after which the nodes elect a new one; cluster-wide"`

	DataGroups        int           `key:"data_groups" advanced:"true" default:"0" min:"0" max:"256" about:"fixed number of Raft groups that store messages; 0 lets the cluster add, split and delete them; cluster-wide"`
	ReplicationFactor int           `key:"replication_factor" default:"3" choice:"3|5" about:"number of nodes that store each data group; cluster-wide"`
	ReplaceAfter      time.Duration `key:"replace_after" default:"5m" min:"1s" about:"time after which the replicas of an unreachable node are moved to other nodes, if there are any; cluster-wide"`
	NodeTimeout       time.Duration `key:"node_timeout" default:"10s" min:"5s" max:"20s" about:"time after which a silent node loses its exclusive queues, unacknowledged deliveries and connections; cluster-wide"`
	FastFailover      bool          `key:"fast_failover" advanced:"true" default:"true" about:"fail over at once when another node's process has crashed; turn it off on all nodes if a proxy between them preserves both source address and source port"`
}

// joinListen is the default of cluster.listen when cluster.join is set.
const joinListen Address = "127.0.0.1:7420"

// defaultClusterListen turns the cluster listener on for a node that joins a cluster.
// It is off otherwise, because without certificates any local process could join.
func (l *Loaded) defaultClusterListen() {
	if k := &l.Config.Cluster; len(k.Join) > 0 && l.byName["cluster.listen"].Origin == FromDefault {
		k.Listen = joinListen
	}
}

// Certificates returns the cluster's TLS files, or nil if none is set.
func (c *Cluster) Certificates() *cluster.TLS {
	if c.CA == "" && c.Cert == "" && c.Key == "" {
		return nil
	}
	return &cluster.TLS{CA: c.CA, Cert: c.Cert, Key: c.Key}
}

// validZone matches the values of a Kubernetes label, such as topology.kubernetes.io/zone.
var validZone = regexp.MustCompile(`^[A-Za-z0-9._-]{0,63}$`)

// checkCluster requires a valid zone, a usable advertised address, and certificates unless the cluster
// uses only loopback addresses.
func (c *Config) checkCluster(p *problems) {
	if !validZone.MatchString(c.Node.Zone) {
		p.add("node.zone", "must be at most 63 letters, digits, dots, hyphens and underscores")
	}
	k := &c.Cluster
	if k.Standby && (len(k.Join) == 0 || c.Dev) {
		p.add("cluster.standby", "needs cluster.join (--join) and a data directory")
	}
	if k.Listen.Off() {
		if len(k.Join) > 0 {
			p.add("cluster.join", "needs cluster.listen, which is off")
		}
		// These settings suggest that the operator has forgotten the listener. An explicit "off" is
		// respected.
		if p.loaded.byName["cluster.listen"].Origin == FromDefault && (k.Advertise != "" || k.Certificates() != nil) {
			p.add("cluster.listen", "must be set (--cluster) to use cluster.advertise or cluster certificates")
		}
		return
	}

	for _, seed := range k.Join {
		if err := checkPeerAddress(seed); err != nil {
			p.add("cluster.join", "%v", err)
		}
	}

	if k.Advertise != "" {
		if err := checkPeerAddress(k.Advertise); err != nil {
			p.add("cluster.advertise", "%v", err)
		}
	}

	host, _, _ := net.SplitHostPort(string(k.Listen))
	ip := net.ParseIP(host)
	if k.Advertise == "" && wildcard(host) {
		p.add("cluster.listen", "other nodes cannot connect to %s; set cluster.advertise", k.Listen)
	}

	// Without certificates nothing authenticates a peer, so the listener must not be reachable from other
	// machines.
	switch files := k.Certificates(); {
	case files == nil && (wildcard(host) || (ip != nil && !ip.IsLoopback())):
		p.add("cluster.listen", "%s is not a loopback address, so cluster.ca, "+
			"cluster.cert and cluster.key are required (create them with trivium cluster certs)", k.Listen)
	case files == nil && isRemoteIP(k.Advertise):
		p.add("cluster.advertise", "%s is not a loopback address, so cluster.ca, "+
			"cluster.cert and cluster.key are required (create them with trivium cluster certs)", k.Advertise)
	case files == nil:
	case k.CA == "" || k.Cert == "" || k.Key == "":
		p.add("cluster.cert", "cluster.ca, cluster.cert and cluster.key must be set together")
	default:
		if err := files.Check(strconv.Itoa(c.Node.ID)); err != nil {
			p.add("cluster.cert", "%s", oneLine(err))
		}
	}
}

// isRemoteIP reports whether address has an IP address that is not a loopback address.
func isRemoteIP(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return ip != nil && !ip.IsLoopback()
}

// checkPeerAddress returns an error unless other nodes can dial address.
func checkPeerAddress(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return fmt.Errorf("%q is not host:port", address)
	}
	if wildcard(host) {
		return fmt.Errorf("%q is a wildcard address, which other nodes cannot connect to", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return fmt.Errorf("%q has no valid port", address)
	}
	return nil
}

// MultiNode reports whether the configuration is meant for a cluster: it sets a node ID,
// an advertised address or cluster certificates.
func (l *Loaded) MultiNode() bool {
	k := &l.Config.Cluster
	return l.byName["node.id"].Origin != FromDefault || k.Advertise != "" || k.Certificates() != nil
}

// Defaulted returns the names of the settings in the cluster section that the operator did not set.
func (l *Loaded) Defaulted() (names []string) {
	for _, s := range l.Settings {
		if s.Origin == FromDefault && strings.HasPrefix(s.Name, "cluster.") {
			names = append(names, s.Name)
		}
	}
	return names
}

// comparedPrefixes select the settings that each node applies to shared data. If nodes disagree on these settings, then
// which data is kept or created depends on the node that happens to lead or to receive a request.
var comparedPrefixes = []string{
	"topics.", "queues.", "cluster.fast_failover",
	"mqtt.max_backlog_", "mqtt.max_retained_", "mqtt.max_sessions", "mqtt.max_session_expiry", "mqtt.max_user_sessions",
	"mqtt.max_user_subscriptions", "mqtt.max_tenant_subscriptions", "mqtt.queue_qos0",
}

// Compared returns the settings that should be equal on all nodes, by name.
func (l *Loaded) Compared() map[string]string {
	values := map[string]string{}
	for _, s := range l.Settings {
		if slices.ContainsFunc(comparedPrefixes, func(prefix string) bool { return strings.HasPrefix(s.Name, prefix) }) {
			values[s.Name] = s.Value()
		}
	}
	return values
}
