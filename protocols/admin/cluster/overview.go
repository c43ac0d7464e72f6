package cluster

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/objects"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

func newTotalStats(m *statuspb.Measure) api.TotalStats {
	s := api.TotalStats{MessageStats: objects.NewMessageStats(m)}
	s.Confirm, s.ConfirmDetails = objects.Counter(m, statuspb.Confirmed)
	s.Returned, s.ReturnedDetails = objects.Counter(m, statuspb.Returned)
	s.Dropped, s.DroppedDetails = objects.Counter(m, statuspb.Dropped)
	return s
}

var exchangeTypes = []api.ExchangeType{
	{Name: "direct", Description: "AMQP direct exchange, as per the AMQP specification", Enabled: true},
	{Name: "fanout", Description: "AMQP fanout exchange, as per the AMQP specification", Enabled: true},
	{Name: "topic", Description: "AMQP topic exchange, as per the AMQP specification", Enabled: true},
	{Name: "headers", Description: "AMQP headers exchange, as per the AMQP specification", Enabled: true},
	{Name: "x-consistent-hash", Description: "Consistent hashing exchange", Enabled: true},
	{Name: "x-modulus-hash", Description: "Modulus hashing exchange", Enabled: true},
	{Name: "x-random", Description: "Random exchange", Enabled: true},
	{Name: "x-local-random", Description: "Random exchange that prefers its node", Enabled: true},
}

// getOverview serves GET /api/overview. As in RabbitMQ, only administrators and monitoring users see the listeners and
// the totals of all tenants.
func getOverview(c *request.Caller, _ *api.NoParameters) (*api.Overview, error) {
	s := c.Backend
	out := api.Overview{
		ManagementVersion: request.RabbitMQVersion,
		RabbitMQVersion:   request.RabbitMQVersion,
		RatesMode:         "basic",
		ProductName:       request.ProductName,
		ProductVersion:    s.Config.Version,
		ClusterName:       s.ClusterName(),
		Node:              request.NodeName(s.NodeID),
		ExchangeTypes:     exchangeTypes,
		Listeners:         []api.Listener{},
		Contexts:          []api.Context{},
		Uptime:            s.Status.Uptime().Milliseconds(),
	}

	var t status.Totals
	if c.HasRole(api.RoleMonitoring) {
		t = s.Status.Totals(c.Ctx)
		out.Listeners, out.Contexts = describeListeners(s.NodeID, s.Listeners())
	} else {
		t = visibleTotals(c)
	}

	out.MessageStats, out.QueueTotals = newTotalStats(t.Measure), objects.NewDepth(t.Measure)
	out.ChurnRates = api.Churn{
		ConnectionCreated: t.Measure.Count(statuspb.Opened),
		ConnectionClosed:  t.Measure.Count(statuspb.Closed),
	}
	out.ObjectTotals = api.ObjectTotals{
		Channels:    t.Channels,
		Connections: t.Connections,
		Consumers:   t.Consumers,
		Exchanges:   t.Exchanges,
		Queues:      t.Queues,
	}
	out.MissingNodes, out.MissingGroups = request.NodeNames(t.MissingNodes), t.MissingGroups
	if u := t.Unrouted; u != nil {
		out.Unrouted = &api.UnroutedPublish{VHost: string(u.Tenant), Topic: string(u.Topic), Time: u.Time}
	}
	c.MarkMissing(t.MissingNodes)
	return &out, nil
}

func getHistory(c *request.Caller, req *api.HistoryRequest) ([]api.HistoryPoint, error) {
	points := []api.HistoryPoint{}
	for _, p := range c.Status.History(req.Since) {
		protocols := map[kernel.Protocol]api.ProtocolPoint{}
		for protocol, traffic := range p.Protocols {
			protocols[protocol] = api.ProtocolPoint(traffic)
		}
		points = append(points, api.HistoryPoint{Time: p.Time, Ready: p.Ready, Unacked: p.Unacked, Protocols: protocols})
	}
	return points, nil
}

func getVersion(*request.Caller, *api.NoParameters) (string, error) {
	return request.RabbitMQVersion, nil
}

// visibleTotals counts the objects that the user may list, and sums the counters of the
// queues among them.
func visibleTotals(c *request.Caller) status.Totals {
	t, vhosts := status.Totals{Measure: &statuspb.Measure{}}, c.VisibleVHosts()
	for _, vhost := range vhosts {
		t.Exchanges += int64(len(c.Status.Exchanges(vhost)))
	}

	for _, conn := range objects.Connections(c, &statuspb.ConnectionsRequest{Traffic: true}) {
		t.Connections++
		t.Channels += int64(len(conn.Channels))
	}

	for _, q := range objects.MeasureQueues(c, c.Status.Queues(vhosts...), nil) {
		t.Queues++
		t.Consumers += int64(q.Stats.GetConsumerCount())
		t.Measure.Add(q.Stats.GetMeasure())
		if group := q.Topic.Location.Group; q.Stats == nil && group != 0 && !slices.Contains(t.MissingGroups, group) {
			t.MissingGroups = append(t.MissingGroups, group)
		}
	}
	return t
}

// describeListeners describes a node's listening sockets, and separately those that serve this API.
func describeListeners(id string, listeners []*statuspb.Listener) ([]api.Listener, []api.Context) {
	list, contexts := []api.Listener{}, []api.Context{}
	for _, l := range listeners {
		info := api.Listener{Node: request.NodeName(id), Protocol: l.Protocol}
		info.IPAddress, info.Port = objects.HostPort(l.Address)
		list = append(list, info)
		if l.Protocol == string(request.Protocol) {
			contexts = append(contexts, api.Context{
				Node:        info.Node,
				Description: "Trivium Management",
				Path:        "/",
				Port:        info.Port,
				SSLOptions:  []string{},
			})
		}
	}
	return list, contexts
}

func getClusterName(c *request.Caller, _ *api.NoParameters) (*api.ClusterName, error) {
	return &api.ClusterName{Name: c.ClusterName()}, nil
}

// listFeatureFlags lists the RabbitMQ flags whose features
// exist here, because clients such as NServiceBus check them. They cannot be disabled.
func listFeatureFlags(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.FeatureFlag], error) {
	var rows []api.FeatureFlag
	for _, f := range [][2]string{
		{"quorum_queue", "Support queues of type `quorum`"},
		{"stream_queue", "Support queues of type `stream`"},
		{"user_limits", "Configure connection and channel limits for a user"},
		{"virtual_host_metadata", "Virtual host metadata (description, tags, etc)"},
	} {
		rows = append(rows, api.FeatureFlag{
			Name:        f[0],
			Description: f[1],
			State:       "enabled",
			Stability:   "required",
			ProvidedBy:  "rabbit",
		})
	}
	return rest.Items(rows, func(f *api.FeatureFlag) string { return f.Name }), nil
}
