package admin

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"

	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// rabbitMQVersion is the RabbitMQ release whose API this package follows. Clients use it
// for feature detection.
const rabbitMQVersion = "4.2.0"

const productName = "Trivium"

// overview is the response of GET /api/overview.
type overview struct {
	ManagementVersion string         `json:"management_version"`
	RatesMode         string         `json:"rates_mode"`
	ExchangeTypes     []exchangeType `json:"exchange_types"`
	ProductVersion    string         `json:"product_version"`
	ProductName       string         `json:"product_name"`
	RabbitMQVersion   string         `json:"rabbitmq_version"`
	ClusterName       string         `json:"cluster_name"`
	DisableStats      bool           `json:"disable_stats"`
	EnableQueueTotals bool           `json:"enable_queue_totals"`
	MessageStats      totalStats     `json:"message_stats"`
	ChurnRates        churn          `json:"churn_rates"`
	QueueTotals       depth          `json:"queue_totals"`
	ObjectTotals      objects        `json:"object_totals"`
	EventQueue        int            `json:"statistics_db_event_queue"`
	Node              string         `json:"node"`
	Listeners         []listenerInfo `json:"listeners"`
	Contexts          []contextInfo  `json:"contexts"`
	// Uptime is in milliseconds, as in RabbitMQ's node resource.
	Uptime int64 `json:"uptime"`
	// The totals hold the last known figures of these nodes and data groups, which did not answer.
	MissingNodes  []string `json:"missing_nodes,omitempty"`
	MissingGroups []uint32 `json:"missing_data_groups,omitempty"`
}

// totalStats adds the counters that are kept only for the whole broker.
type totalStats struct {
	messageStats
	Confirm         int64 `json:"confirm"`
	ConfirmDetails  rate  `json:"confirm_details"`
	Returned        int64 `json:"return_unroutable"`
	ReturnedDetails rate  `json:"return_unroutable_details"`
	Dropped         int64 `json:"drop_unroutable"`
	DroppedDetails  rate  `json:"drop_unroutable_details"`
}

func newTotalStats(m *statuspb.Measure) totalStats {
	s := totalStats{messageStats: newMessageStats(m)}
	s.Confirm, s.ConfirmDetails = counter(m, statuspb.Confirmed)
	s.Returned, s.ReturnedDetails = counter(m, statuspb.Returned)
	s.Dropped, s.DroppedDetails = counter(m, statuspb.Dropped)
	return s
}

type exchangeType struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Enabled     bool   `json:"enabled"`
}

type churn struct {
	ConnectionCreated int64 `json:"connection_created"`
	ConnectionClosed  int64 `json:"connection_closed"`
}

type objects struct {
	Channels    int64 `json:"channels"`
	Connections int64 `json:"connections"`
	Consumers   int64 `json:"consumers"`
	Exchanges   int64 `json:"exchanges"`
	Queues      int64 `json:"queues"`
}

type listenerInfo struct {
	Node      string   `json:"node"`
	Protocol  string   `json:"protocol"`
	IPAddress string   `json:"ip_address"`
	Port      int      `json:"port"`
	Options   struct{} `json:"socket_opts"`
}

type contextInfo struct {
	Node        string   `json:"node"`
	Description string   `json:"description"`
	Path        string   `json:"path"`
	Port        int      `json:"port"`
	SSLOptions  []string `json:"ssl_opts"`
}

var exchangeTypes = []exchangeType{
	{"direct", "AMQP direct exchange, as per the AMQP specification", true},
	{"fanout", "AMQP fanout exchange, as per the AMQP specification", true},
	{"topic", "AMQP topic exchange, as per the AMQP specification", true},
	{"headers", "AMQP headers exchange, as per the AMQP specification", true},
	{"x-consistent-hash", "Consistent hashing exchange", true},
	{"x-modulus-hash", "Modulus hashing exchange", true},
	{"x-random", "Random exchange", true},
	{"x-local-random", "Random exchange that prefers its node", true},
}

// getOverview is GET /api/overview. As in RabbitMQ, only administrators and monitors see
// the totals of all tenants and the listeners.
func getOverview(c *call) error {
	s := c.s
	out := overview{
		ManagementVersion: rabbitMQVersion, RabbitMQVersion: rabbitMQVersion, RatesMode: "basic",
		ProductName: productName, ProductVersion: s.cfg.Version, ClusterName: s.clusterName(), Node: nodeName(s.id),
		ExchangeTypes: exchangeTypes, Listeners: []listenerInfo{}, Contexts: []contextInfo{},
		Uptime: s.status.Uptime().Milliseconds(),
	}

	var t status.Totals
	if c.hasRole(roleMonitoring) {
		t = s.status.Totals(c.r.Context())
		out.Listeners, out.Contexts = describeListeners(s.id, s.listeners())
	} else {
		t = c.visibleTotals()
	}

	out.MessageStats, out.QueueTotals = newTotalStats(t.Measure), newDepth(t.Measure)
	out.ChurnRates = churn{t.Measure.Count(statuspb.Opened), t.Measure.Count(statuspb.Closed)}
	out.ObjectTotals = objects{Channels: t.Channels, Connections: t.Connections, Consumers: t.Consumers, Exchanges: t.Exchanges, Queues: t.Queues}
	out.MissingNodes, out.MissingGroups = nodeNames(t.MissingNodes), t.MissingGroups
	c.markMissing(t.MissingNodes)
	return writeObject(c, out)
}

// getHistory is GET /api/history. The since parameter lets a client poll for new points.
func getHistory(c *call) error {
	var since int64
	if text := c.r.URL.Query().Get("since"); text != "" {
		var err error
		if since, err = strconv.ParseInt(text, 10, 64); err != nil {
			return badRequest("since must be a time in Unix milliseconds")
		}
	}
	return c.writeJSON(c.s.status.History(since))
}

// getVersion is GET /api/version.
func getVersion(c *call) error {
	writeJSON(c.w, http.StatusOK, rabbitMQVersion)
	return nil
}

// visibleTotals counts the objects that the user may list, and sums the counters of the
// queues among them.
func (c *call) visibleTotals() status.Totals {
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
func describeListeners(id string, listeners []*statuspb.Listener) ([]listenerInfo, []contextInfo) {
	list, contexts := []listenerInfo{}, []contextInfo{}
	for _, l := range listeners {
		info := listenerInfo{Node: nodeName(id), Protocol: l.Protocol}
		info.IPAddress, info.Port = hostPort(l.Address)
		list = append(list, info)
		if l.Protocol == protocol {
			contexts = append(contexts, contextInfo{
				Node: info.Node, Description: "Trivium Management", Path: "/", Port: info.Port, SSLOptions: []string{},
			})
		}
	}
	return list, contexts
}

func (s *Server) clusterName() string { return cmp.Or(s.cfg.Cluster, nodeName(s.id)) }
