package admin

import (
	"cmp"
	"slices"

	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// rabbitMQVersion is the RabbitMQ release whose API this package follows. Clients use it
// for feature detection.
const rabbitMQVersion = "4.3.0"

const productName = "Trivium"

func newTotalStats(m *statuspb.Measure) api.TotalStats {
	s := api.TotalStats{MessageStats: newMessageStats(m)}
	s.Confirm, s.ConfirmDetails = counter(m, statuspb.Confirmed)
	s.Returned, s.ReturnedDetails = counter(m, statuspb.Returned)
	s.Dropped, s.DroppedDetails = counter(m, statuspb.Dropped)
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
func getOverview(c *caller, _ *api.NoParameters) (*api.Overview, error) {
	s := c.s
	out := api.Overview{
		ManagementVersion: rabbitMQVersion,
		RabbitMQVersion:   rabbitMQVersion,
		RatesMode:         "basic",
		ProductName:       productName,
		ProductVersion:    s.cfg.Version,
		ClusterName:       s.clusterName(),
		Node:              nodeName(s.id),
		ExchangeTypes:     exchangeTypes,
		Listeners:         []api.Listener{},
		Contexts:          []api.Context{},
		Uptime:            s.status.Uptime().Milliseconds(),
	}

	var t status.Totals
	if c.hasRole(api.RoleMonitoring) {
		t = s.status.Totals(c.ctx)
		out.Listeners, out.Contexts = describeListeners(s.id, s.listeners())
	} else {
		t = c.visibleTotals()
	}

	out.MessageStats, out.QueueTotals = newTotalStats(t.Measure), newDepth(t.Measure)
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
	out.MissingNodes, out.MissingGroups = nodeNames(t.MissingNodes), t.MissingGroups
	if u := t.Unrouted; u != nil {
		out.Unrouted = &api.UnroutedPublish{VHost: string(u.Tenant), Topic: string(u.Topic), Time: u.Time}
	}
	c.markMissing(t.MissingNodes)
	return &out, nil
}

func getHistory(c *caller, req *api.HistoryRequest) ([]status.HistoryPoint, error) {
	return c.s.status.History(req.Since), nil
}

func getVersion(*caller, *api.NoParameters) (string, error) { return rabbitMQVersion, nil }

// visibleTotals counts the objects that the user may list, and sums the counters of the
// queues among them.
func (c *caller) visibleTotals() status.Totals {
	t, vhosts := status.Totals{Measure: &statuspb.Measure{}}, c.visibleVHosts()
	for _, vhost := range vhosts {
		t.Exchanges += int64(len(c.s.status.Exchanges(vhost)))
	}

	for _, conn := range c.connections(&statuspb.ConnectionsRequest{Traffic: true}) {
		t.Connections++
		t.Channels += int64(len(conn.Channels))
	}

	for _, q := range c.measure(c.s.status.Queues(vhosts...), nil) {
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
		info := api.Listener{Node: nodeName(id), Protocol: l.Protocol}
		info.IPAddress, info.Port = hostPort(l.Address)
		list = append(list, info)
		if l.Protocol == string(protocol) {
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

func (s *Server) clusterName() string { return cmp.Or(s.cfg.Cluster, nodeName(s.id)) }
