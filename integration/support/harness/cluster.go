package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/ports"
	"github.com/trivium-mq/trivium/integration/support/slow"
)

// Credentials of the cluster administrator. The guest user is limited to loopback and
// cannot log in across network namespaces.
const (
	ClusterUser     = "operator"
	ClusterPassword = "chaos"
)

// ClusterConfig configures StartCluster.
type ClusterConfig struct {
	Nodes        int
	Network      bool // each node in a namespace of its own, so that links can be cut; needs root
	Faults       bool // run a binary that can inject faults of the file system
	ClockSteps   bool // with Faults, run FaultyBinary, which can also step its clock but takes minutes to build
	LoseUnsynced bool // with Faults, a kill discards unsynced writes
	Guest        bool // guest is the administrator, not ClusterUser; not with Network
	STOMP        bool // turn on the STOMP listener
	// DataGroups sets cluster.data_groups; 0 means at least one per node. With 1, Cluster.Leader
	// leads every queue, topic and session.
	DataGroups int
	// Growing gives a single node a cluster listener, so that others can be added.
	Growing bool
	// Seeded starts all nodes together, each with the full list of seeds.
	Seeded bool
	Zones  []string // node.zone of the first nodes
	Dirs   []string // data directories of the first nodes
	Args   []string // extra arguments for every node
	Binary string   // initial binary; empty selects the default
	// Authority, unless nil, issues a certificate with which the nodes also listen at Node.Secure; not with Network.
	Authority *Authority
}

// Cluster is a cluster with one process per node.
type Cluster struct {
	Nodes []*Node  // Nodes[i] has the id i+1
	Net   *Network // nil without ClusterConfig.Network; a node's host is its id

	t         testing.TB
	sockets   string // directory of the fault injection sockets; Unix socket paths must be short
	config    ClusterConfig
	binary    string
	authority *Authority
}

// Node is one process of a cluster, running, paused, killed or stopped.
type Node struct {
	Addresses
	Secure    Secure // empty without ClusterConfig.Authority
	ID        int
	Peers     string   // cluster listener, host:port
	Dir       string   // data directory
	Removed   bool     // permanently removed from the cluster
	Bootstrap bool     // omit --join from the next Run on
	Binary    string   // binary for the next Run
	Args      []string // extra arguments for the next Run

	cluster *Cluster
	paused  atomic.Bool
	began   atomic.Bool // started at least once
	mu      sync.Mutex
	Process
}

// SpareNodes is the number of nodes that can be added to a cluster with a Network.
const SpareNodes = 3

// StartCluster starts a cluster, waits until every node says that it is ready,
// and ends it with the test. It skips the test under -short.
func StartCluster(t testing.TB, config ClusterConfig) *Cluster {
	t.Helper()
	slow.Skip(t)
	c := &Cluster{t: t, config: config}
	switch {
	case config.Faults && config.ClockSteps:
		c.binary = FaultyBinary(t)
	case config.Faults:
		c.binary = diskFaultsBinary(t)
	case config.Binary != "":
		c.binary = config.Binary
	default:
		c.binary = Binary(t)
	}
	var err error
	c.sockets, err = os.MkdirTemp("", "tvf")
	Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(c.sockets) })
	if config.Network {
		c.Net = NewNetwork(t, config.Nodes+SpareNodes)
		c.authority = NewAuthority(t)
	}
	if config.Authority != nil {
		cert, key := config.Authority.Server("cluster")
		c.config.Args = append([]string{"--tls-cert", cert, "--tls-key", key}, config.Args...)
	}
	for range config.Nodes {
		c.add()
	}
	t.Cleanup(c.end)
	if config.Seeded {
		Must(t, c.RunAll(c.Nodes...))
		return c
	}
	Must(t, c.Nodes[0].Run()) // bootstraps the cluster
	Must(t, each(c.Nodes[1:], (*Node).Run))
	return c
}

// Add starts a new node and joins it to the cluster. args become its Args.
func (c *Cluster) Add(args ...string) *Node {
	c.t.Helper()
	n := c.add()
	n.Args = append(n.Args, args...)
	Must(c.t, n.Run())
	return n
}

// AddStopped is like Add but does not start the node.
func (c *Cluster) AddStopped() *Node { return c.add() }

// Duplicate returns an unstarted node with n's ID but its own addresses and data
// directory. It is not added to c.Nodes.
func (c *Cluster) Duplicate(n *Node) *Node {
	c.t.Helper()
	twin := &Node{ID: n.ID, Dir: c.t.TempDir(), Binary: n.Binary, cluster: c}
	twin.Logs = filepath.Join(c.logs(), fmt.Sprintf("twin-%d.log", n.ID))
	Must(c.t, twin.assignAddresses())
	c.t.Cleanup(func() {
		twin.Kill()
		twin.failOnCrash(c.t)
	})
	return twin
}

func (c *Cluster) add() *Node {
	n := &Node{ID: len(c.Nodes) + 1, Dir: c.t.TempDir(), Binary: c.binary, cluster: c}
	n.Logs = filepath.Join(c.logs(), fmt.Sprintf("node-%d.log", n.ID))
	if n.ID <= len(c.config.Dirs) {
		n.Dir = c.config.Dirs[n.ID-1]
	}
	if n.ID <= len(c.config.Zones) {
		n.Args = []string{"--node-zone", c.config.Zones[n.ID-1]}
	}
	if c.config.Authority != nil {
		var flags []string
		n.Secure, flags = reserveSecure(c.t)
		n.Args = append(n.Args, flags...)
	}
	Must(c.t, n.assignAddresses())
	c.Nodes = append(c.Nodes, n)
	return n
}

// logs returns the log directory, which is temporary unless TEST_LOGS is set.
func (c *Cluster) logs() string {
	dir := os.Getenv("TEST_LOGS")
	if dir == "" {
		return c.t.TempDir()
	}
	dir = filepath.Join(dir, strings.ReplaceAll(c.t.Name(), "/", "_"))
	Must(c.t, os.MkdirAll(dir, 0o755))
	return dir
}

// assignAddresses chooses the node's listener addresses.
func (n *Node) assignAddresses() error {
	if net := n.cluster.Net; net != nil {
		host := net.Host(n.ID) + ":"
		n.Addresses = Addresses{AMQP: host + "5672", MQTT: host + "1883", Kafka: host + "9092", HTTP: host + "15672"}
		n.Peers = host + "7420"
		if n.cluster.config.STOMP {
			n.STOMP = host + "61613"
		}
		return nil
	}

	listeners := []*string{&n.AMQP, &n.MQTT, &n.Kafka, &n.HTTP, &n.Peers}
	if n.cluster.config.STOMP {
		listeners = append(listeners, &n.STOMP)
	}
	for _, addr := range listeners {
		var err error
		if *addr, err = ports.Reserve(); err != nil {
			return err
		}
	}
	return nil
}

// Run starts the node (again) on the same data directory and addresses and
// waits until it is ready.
func (n *Node) Run() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	argv := serveCommand(n.Binary, n.Addresses, n.Dir)
	if n.ID != 1 || n.began.Load() { // without an ID, the first node bootstraps immediately
		argv = append(argv, "--node-id", strconv.Itoa(n.ID))
	}
	if n.STOMP != "" {
		argv = append(argv, stompFlag, n.STOMP)
	}
	argv = append(argv, n.peerArguments()...)
	argv = slices.Concat(argv, n.cluster.config.Args, n.Args)
	if n.cluster.Net != nil {
		argv = n.cluster.Net.Command(n.ID, argv...)
	}
	n.Argv = argv
	// the settings of the caller must not reach the nodes
	n.Env = slices.DeleteFunc(os.Environ(), func(kv string) bool { return strings.HasPrefix(kv, "TRIVIUM_") })
	user, password := n.login()
	n.Env = append(n.Env, "TRIVIUM_ADMIN_USER="+user, "TRIVIUM_ADMIN_PASSWORD="+password)
	if n.cluster.config.Faults {
		n.Env = append(n.Env, FaultsVariable+"="+n.faults())
	}
	if n.cluster.config.LoseUnsynced {
		n.Env = append(n.Env, LoseVariable+"=1")
	}
	n.began.Store(true)
	n.paused.Store(false)
	if err := n.Start(); err != nil {
		return fmt.Errorf("node %d: %w", n.ID, err)
	}
	return nil
}

// login returns the administrator's credentials.
func (n *Node) login() (user, password string) {
	if n.cluster.config.Guest {
		return "guest", "guest"
	}
	return ClusterUser, ClusterPassword
}

// peerArguments returns the node's cluster flags. A later --cluster flag overrides the
// one returned here.
func (n *Node) peerArguments() (argv []string) {
	if n.cluster.config.Nodes == 1 && !n.cluster.config.Growing {
		return nil
	}
	argv = append(argv, "--cluster", n.Peers)
	if groups := n.cluster.config.DataGroups; groups != 0 {
		argv = append(argv, "--cluster-data-groups", strconv.Itoa(groups))
	}
	if a := n.cluster.authority; a != nil {
		cert, key := a.Node(strconv.Itoa(n.ID), n.cluster.Net.Host(n.ID))
		argv = append(argv, "--cluster-ca", a.CA, "--cluster-cert", cert, "--cluster-key", key)
	}
	var seeds []string
	for _, other := range n.cluster.Nodes {
		if (n.cluster.config.Seeded || (other != n && other.began.Load())) && !other.Removed {
			seeds = append(seeds, other.Peers)
		}
	}
	if len(seeds) > 0 && !n.Bootstrap {
		argv = append(argv, "--join", strings.Join(seeds, ","))
	}
	return argv
}

// Kill ends the process with SIGKILL, paused or not, and waits for it.
func (n *Node) Kill() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.Process.Kill()
}

// Stop ends the process with SIGTERM and returns its exit code.
func (n *Node) Stop() (code int, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.Terminate()
}

// Pause suspends the process with SIGSTOP and waits until the signal has taken effect. The process
// keeps running until one of its threads handles the signal, and that thread may be blocked in fsync.
func (n *Node) Pause() error {
	n.paused.Store(true)
	if err := n.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for deadline := time.Now().Add(Timeout); stopPending(n.PID()); <-time.After(time.Millisecond) {
		if time.Now().After(deadline) {
			return fmt.Errorf("node %d is still running %v after SIGSTOP", n.ID, Timeout)
		}
	}
	return nil
}

// stopPending reports whether a process has threads and none has stopped. It is false without /proc.
func stopPending(pid int) bool {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/status", pid)) // the pattern is valid
	return len(files) > 0 && !slices.ContainsFunc(files, func(name string) bool {
		status, _ := os.ReadFile(name) // the thread may have exited
		return strings.Contains(string(status), "State:\tT")
	})
}

// Continue resumes a paused process.
func (n *Node) Continue() error {
	n.paused.Store(false)
	return n.Signal(syscall.SIGCONT)
}

// each calls do concurrently for all nodes and returns the first error.
func each[N any](nodes []N, do func(N) error) error {
	errs := make([]error, len(nodes))
	var all sync.WaitGroup
	for i, n := range nodes {
		all.Go(func() { errs[i] = do(n) })
	}
	all.Wait()
	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// RunAll starts the nodes concurrently.
func (c *Cluster) RunAll(nodes ...*Node) error { return each(nodes, (*Node).Run) }

// end kills all nodes, fails the test if one has crashed, and logs their output if the test failed.
func (c *Cluster) end() {
	for _, n := range c.Nodes {
		n.saveCoverage()
		n.Kill()
		if n.Removed { // it exits when it learns of its removal
			n.ExpectExit()
		}
		n.failOnCrash(c.t)
	}

	for _, n := range c.Nodes {
		if c.t.Failed() && n.run != nil {
			c.t.Logf("node %d wrote (end):\n%s", n.ID, n.Output())
		}
	}
}
