package admin

import (
	"cmp"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// nodeInfo describes a node. RabbitMQ's Erlang-specific fields are omitted.
type nodeInfo struct {
	Name         string        `json:"name"`
	Type         string        `json:"type"`
	Running      bool          `json:"running"`
	MemAlarm     bool          `json:"mem_alarm"`
	DiskAlarm    bool          `json:"disk_free_alarm"`
	Draining     bool          `json:"being_drained"`
	Zone         string        `json:"zone,omitempty"`
	Applications []application `json:"applications"`
	Partitions   []string      `json:"partitions"`
	Plugins      []string      `json:"enabled_plugins"`
	Links        []string      `json:"cluster_links"`
	*nodeFigures               // nil if the node did not answer
}

type nodeFigures struct {
	Uptime        int64          `json:"uptime"` // milliseconds
	PID           int64          `json:"os_pid,string"`
	Processors    int64          `json:"processors"`
	Goroutines    int64          `json:"proc_used"`
	MemUsed       int64          `json:"mem_used"`
	MemLimit      int64          `json:"mem_limit"`       // the Go runtime's soft memory limit
	DiskFree      int64          `json:"disk_free"`       // bytes
	DiskLimit     int64          `json:"disk_free_limit"` // below this, publishes are blocked
	Sockets       int64          `json:"sockets_used"`
	FilesUsed     int64          `json:"fd_used"`
	FilesLimit    int64          `json:"fd_total"`
	RunQueue      int            `json:"run_queue"`
	RatesMode     string         `json:"rates_mode"`
	ExchangeTypes []exchangeType `json:"exchange_types"`
	Mechanisms    []mechanism    `json:"auth_mechanisms"`
	Contexts      []contextInfo  `json:"contexts"`
}

type mechanism struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Enabled     bool   `json:"enabled"`
}

type application struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Version     string `json:"version"`
}

// nodeName returns the name of the node with an ID, in RabbitMQ's format.
func nodeName(id string) string { return "trivium@" + id }

func isOnline(n *kernel.ClusterNode) bool {
	return n.State != kernel.NodeUnreachable && n.State != kernel.NodeRefused
}

// figures measures this node.
func (s *Server) figures() *statuspb.NodeFigures {
	memory := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(memory)
	f := &statuspb.NodeFigures{
		Version: s.cfg.Version, Ready: s.cfg.Ready() == nil, Pid: int64(os.Getpid()),
		Processors: int64(runtime.GOMAXPROCS(0)), Goroutines: int64(runtime.NumGoroutine()),
		MemoryUsed: int64(memory[0].Value.Uint64() - memory[1].Value.Uint64()), MemoryLimit: debug.SetMemoryLimit(-1),
		Alarms: s.activeAlarms(), Listeners: s.listeners(), Certificates: s.certificates(),
	}

	_, _, f.DiskFree = s.broker.Node.DiskUsage()
	if replicas := s.broker.Node.Replicas(); len(replicas) > 0 {
		_, f.DiskLimit = replicas[0].Store.Disk()
	}
	if s.cfg.OpenFiles != nil {
		used, limit := s.cfg.OpenFiles()
		f.FilesUsed, f.FilesLimit = int64(used), int64(limit)
	}
	return f
}

// listeners returns this node's listening sockets.
func (s *Server) listeners() (list []*statuspb.Listener) {
	if s.cfg.Listeners == nil {
		return nil
	}
	for _, l := range s.cfg.Listeners() {
		list = append(list, &statuspb.Listener{Protocol: l.Protocol, Address: status.NewAddress(l.Address), Advertised: l.Advertised})
	}
	return list
}

func newNodeInfo(id, version string) nodeInfo {
	return nodeInfo{
		Name: nodeName(id), Type: "disc", Applications: []application{{"trivium", "Trivium", version}},
		Partitions: []string{}, Plugins: []string{}, Links: []string{},
	}
}

func describeNode(f *statuspb.NodeFigures) nodeInfo {
	info := newNodeInfo(f.Name, f.Version)
	info.Running = f.Ready
	_, info.MemAlarm = f.Alarms["memory"]
	_, info.DiskAlarm = f.Alarms["disk"]
	_, contexts := describeListeners(f.Name, f.Listeners)
	info.nodeFigures = &nodeFigures{
		Uptime: f.Uptime, PID: f.Pid, Processors: f.Processors, Goroutines: f.Goroutines, MemUsed: f.MemoryUsed, MemLimit: f.MemoryLimit,
		DiskFree: f.DiskFree, DiskLimit: f.DiskLimit, Sockets: f.Connections, FilesUsed: f.FilesUsed, FilesLimit: f.FilesLimit,
		RatesMode: "basic", ExchangeTypes: exchangeTypes, Contexts: contexts,
		Mechanisms: []mechanism{{"PLAIN", "SASL PLAIN authentication mechanism", true}, {"AMQPLAIN", "QPid AMQPLAIN mechanism", true}},
	}
	return info
}

// nodes describes all members, by name.
func (c *call) nodes() (list []nodeInfo) {
	for _, f := range c.s.status.Nodes(c.r.Context()) {
		list = append(list, describeNode(f))
	}
	for _, n := range c.s.node.Nodes() {
		i := slices.IndexFunc(list, func(info nodeInfo) bool { return info.Name == nodeName(n.Name) })
		if i < 0 {
			i, list = len(list), append(list, newNodeInfo(n.Name, n.Version))
			list[i].Running, list[i].DiskAlarm = isOnline(&n), n.Low // as last reported
		}
		list[i].Draining = n.Draining
		list[i].Zone = n.Zone
	}
	slices.SortFunc(list, func(x, y nodeInfo) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

// listNodes is GET /api/nodes.
func listNodes(c *call) error {
	return list(c, c.nodes(), func(n *nodeInfo) string { return n.Name }, func(n *nodeInfo) any { return n })
}

// getNode is GET /api/nodes/{name}.
func getNode(c *call) error {
	for _, n := range c.nodes() {
		if n.Name == c.args[0] {
			return writeObject(c, n)
		}
	}
	return errNotFound
}

// nodeMemory is RabbitMQ's breakdown of a node's memory, in bytes, without the parts of the Erlang runtime.
type nodeMemory struct {
	Memory struct {
		Strategy string `json:"strategy"`
		Total    struct {
			Erlang    int64 `json:"erlang"`
			RSS       int64 `json:"rss"`
			Allocated int64 `json:"allocated"`
		} `json:"total"`
	} `json:"memory"`
}

// getNodeMemory is GET /api/nodes/{node}/memory. All totals are the node's mem_used.
func getNodeMemory(c *call) error {
	for _, n := range c.nodes() {
		if n.Name != c.args[0] {
			continue
		}

		var m nodeMemory
		m.Memory.Strategy = "allocated"
		if total := &m.Memory.Total; n.nodeFigures != nil {
			total.Erlang, total.RSS, total.Allocated = n.MemUsed, n.MemUsed, n.MemUsed
		}
		return writeObject(c, m)
	}
	return errNotFound
}
