package cluster

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func newNodeInfo(id, version string) api.Node {
	return api.Node{
		Name:         request.NodeName(id),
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
func nodes(c *request.Caller) (list []api.Node) {
	for _, f := range c.Status.Nodes(c.Ctx) {
		list = append(list, describeNode(f))
	}
	for _, n := range c.Node.Nodes() {
		i := slices.IndexFunc(list, func(info api.Node) bool { return info.Name == request.NodeName(n.Name) })
		if i < 0 {
			i, list = len(list), append(list, newNodeInfo(n.Name, n.Version))
			list[i].Running, list[i].DiskAlarm = request.IsOnline(&n), n.Low // as last reported
		}
		list[i].Draining = n.Draining
		list[i].Zone = n.Zone
	}
	slices.SortFunc(list, func(x, y api.Node) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

func listNodes(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.Node], error) {
	return rest.Items(nodes(c), func(n *api.Node) string { return n.Name }), nil
}

func getNode(c *request.Caller, req *api.NodePath) (*api.Node, error) {
	for _, n := range nodes(c) {
		if n.Name == req.Node {
			return &n, nil
		}
	}
	return nil, rest.ErrNotFound
}

// getNodeMemory responds in the format of RabbitMQ's memory breakdown. All three totals are the node's mem_used.
func getNodeMemory(c *request.Caller, req *api.NodePath) (*api.NodeMemory, error) {
	for _, n := range nodes(c) {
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
