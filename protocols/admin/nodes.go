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
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// nodeName returns the name of the node with an ID, in RabbitMQ's format.
func nodeName(id string) string { return "trivium@" + id }

func isOnline(n *kernel.ClusterNode) bool {
	return n.State != kernel.NodeUnreachable && n.State != kernel.NodeRefused
}

// figures returns this node's current resource usage, alarms, listeners and certificates.
func (s *Server) figures() *statuspb.NodeFigures {
	memory := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(memory)
	f := &statuspb.NodeFigures{
		Version:      s.cfg.Version,
		Ready:        s.cfg.Ready() == nil,
		Pid:          int64(os.Getpid()),
		Processors:   int64(runtime.GOMAXPROCS(0)),
		Goroutines:   int64(runtime.NumGoroutine()),
		MemoryUsed:   int64(memory[0].Value.Uint64() - memory[1].Value.Uint64()),
		MemoryLimit:  debug.SetMemoryLimit(-1),
		Alarms:       s.activeAlarms(),
		Listeners:    s.listeners(),
		Certificates: s.certificates(),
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
		list = append(list, &statuspb.Listener{
			Protocol:   l.Protocol,
			Address:    status.NewAddress(l.Address),
			Advertised: l.Advertised,
		})
	}
	return list
}

func newNodeInfo(id, version string) api.Node {
	return api.Node{
		Name:         nodeName(id),
		Type:         "disc",
		Applications: []api.Application{{Name: "trivium", Description: "Trivium", Version: version}},
		Partitions:   []string{},
		Plugins:      []string{},
		Links:        []string{},
	}
}

func describeNode(f *statuspb.NodeFigures) api.Node {
	info := newNodeInfo(f.Name, f.Version)
	info.Running = f.Ready
	_, info.MemAlarm = f.Alarms["memory"]
	_, info.DiskAlarm = f.Alarms["disk"]
	_, contexts := describeListeners(f.Name, f.Listeners)
	info.NodeFigures = &api.NodeFigures{
		Uptime:        f.Uptime,
		PID:           f.Pid,
		Processors:    f.Processors,
		Goroutines:    f.Goroutines,
		MemUsed:       f.MemoryUsed,
		MemLimit:      f.MemoryLimit,
		DiskFree:      f.DiskFree,
		DiskLimit:     f.DiskLimit,
		Sockets:       f.Connections,
		FilesUsed:     f.FilesUsed,
		FilesLimit:    f.FilesLimit,
		RatesMode:     "basic",
		ExchangeTypes: exchangeTypes,
		Contexts:      contexts,
		Mechanisms: []api.Mechanism{
			{Name: "PLAIN", Description: "SASL PLAIN authentication mechanism", Enabled: true},
			{Name: "AMQPLAIN", Description: "QPid AMQPLAIN mechanism", Enabled: true},
		},
	}
	return info
}

// nodes describes all members of the cluster, sorted by name.
func (c *caller) nodes() (list []api.Node) {
	for _, f := range c.s.status.Nodes(c.ctx) {
		list = append(list, describeNode(f))
	}
	for _, n := range c.s.node.Nodes() {
		i := slices.IndexFunc(list, func(info api.Node) bool { return info.Name == nodeName(n.Name) })
		if i < 0 {
			i, list = len(list), append(list, newNodeInfo(n.Name, n.Version))
			list[i].Running, list[i].DiskAlarm = isOnline(&n), n.Low // as last reported
		}
		list[i].Draining = n.Draining
		list[i].Zone = n.Zone
	}
	slices.SortFunc(list, func(x, y api.Node) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

func listNodes(c *caller, _ *api.NoParameters) (*rest.Rows[api.Node], error) {
	return rest.Items(c.nodes(), func(n *api.Node) string { return n.Name }), nil
}

func getNode(c *caller, req *api.NodePath) (*api.Node, error) {
	for _, n := range c.nodes() {
		if n.Name == req.Node {
			return &n, nil
		}
	}
	return nil, rest.ErrNotFound
}

// getNodeMemory responds in the format of RabbitMQ's memory breakdown. All three totals are the node's mem_used.
func getNodeMemory(c *caller, req *api.NodePath) (*api.NodeMemory, error) {
	for _, n := range c.nodes() {
		if n.Name != req.Node {
			continue
		}

		var m api.NodeMemory
		m.Memory.Strategy = "allocated"
		if total := &m.Memory.Total; n.NodeFigures != nil {
			total.Erlang, total.RSS, total.Allocated = n.MemUsed, n.MemUsed, n.MemUsed
		}
		return &m, nil
	}
	return nil, rest.ErrNotFound
}
