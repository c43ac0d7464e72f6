package admin

import (
	"net"
	"net/http"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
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

func (m *measure) totalStats() totalStats {
	s := totalStats{messageStats: m.messageStats()}
	s.Confirm, s.ConfirmDetails = m.of(confirmed)
	s.Returned, s.ReturnedDetails = m.of(returned)
	s.Dropped, s.DroppedDetails = m.of(dropped)
	return s
}

type exchangeType struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	Enabled     bool   `json:"enabled"`
}

type churn struct {
	ConnectionCreated uint64 `json:"connection_created"`
	ConnectionClosed  uint64 `json:"connection_closed"`
}

type objects struct {
	Channels    int `json:"channels"`
	Connections int `json:"connections"`
	Consumers   int `json:"consumers"`
	Exchanges   int `json:"exchanges"`
	Queues      int `json:"queues"`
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
	now, o := time.Now(), s.node.Overview()
	name := s.nodeName(o.NodeID)
	out := overview{
		ManagementVersion: rabbitMQVersion, RabbitMQVersion: rabbitMQVersion, RatesMode: "basic",
		ProductName: productName, ProductVersion: o.Version, ClusterName: s.clusterName(o.NodeID), Node: name,
		ExchangeTypes: exchangeTypes, Listeners: []listenerInfo{}, Contexts: []contextInfo{},
		Uptime: now.Sub(o.Started).Milliseconds(),
	}
	var m measure
	if c.hasRole(roleMonitoring) {
		m, out.ChurnRates = s.measureTotal(now, &o), churnOf(&o)
		out.ObjectTotals = objects{Channels: s.node.ChannelCount(), Connections: o.Connections, Consumers: o.Consumers, Exchanges: o.Exchanges, Queues: o.Queues}
		out.Listeners, out.Contexts = s.listeners(name)
	} else {
		out.ObjectTotals, m = c.visibleTotals(now)
	}
	out.MessageStats, out.QueueTotals = m.totalStats(), m.depth()
	return writeObject(c, out)
}

// getVersion is GET /api/version.
func getVersion(c *call) error {
	writeJSON(c.w, http.StatusOK, rabbitMQVersion)
	return nil
}

// visibleTotals counts the objects that the user may list, and sums the counters of the
// queues among them.
func (c *call) visibleTotals(now time.Time) (total objects, sum measure) {
	queues := c.s.node.QueueStatuses()
	visible := map[string]bool{}
	for _, tenant := range c.visibleVHosts() {
		visible[tenant] = true
		total.Exchanges += len(c.s.node.Exchanges(tenant))
	}
	for _, conn := range c.connections() {
		total.Connections++
		total.Channels += len(conn.Channels)
	}
	for i := range queues {
		q := &queues[i]
		if !visible[q.Address.Tenant] {
			continue
		}
		total.Queues++
		total.Consumers += q.Info.Consumers
		m := c.s.measureQueue(now, q)
		sum.add(&m)
	}
	return total, sum
}

// listeners describes all listening sockets, and separately those that serve this API.
func (s *Server) listeners(node string) ([]listenerInfo, []contextInfo) {
	list, contexts := []listenerInfo{}, []contextInfo{}
	if s.cfg.Listeners == nil {
		return list, contexts
	}
	for _, l := range s.cfg.Listeners() {
		info := listenerInfo{Node: node, Protocol: l.Protocol, IPAddress: l.Address.String()}
		if tcp, ok := l.Address.(*net.TCPAddr); ok {
			info.IPAddress, info.Port = tcp.IP.String(), tcp.Port
		}
		list = append(list, info)
		if l.Protocol == protocol {
			contexts = append(contexts, contextInfo{
				Node: node, Description: "Trivium Management", Path: "/", Port: info.Port, SSLOptions: []string{},
			})
		}
	}
	return list, contexts
}

// churnOf sums the connection counters of all protocols, including clients connected
// through followers.
func churnOf(o *broker.Overview) (sum churn) {
	for _, where := range []map[kernel.Protocol]*broker.Counters{o.Protocols, o.Remote} {
		for _, c := range where {
			sum.ConnectionCreated += c.Opened.Load()
			sum.ConnectionClosed += c.Closed.Load()
		}
	}
	return sum
}

// name returns this node's name.
func (s *Server) name() string {
	return s.nodeName(s.id())
}

// id returns this node's ID.
func (s *Server) id() string {
	s.idOnce.Do(func() { s.nodeID = s.node.Overview().NodeID })
	return s.nodeID
}

// nodeOf returns the name of the node that holds a connection's socket.
func (s *Server) nodeOf(x *kernel.ConnectionInfo) string {
	if x.Node == "" {
		return s.name()
	}
	return s.nodeName(x.Node)
}

// nodeNamePrefix precedes the node ID in a node's name.
const nodeNamePrefix = "trivium@"

func (s *Server) nodeName(id string) string {
	if s.cfg.Name != "" {
		return s.cfg.Name
	}
	return nodeNamePrefix + id
}

func (s *Server) clusterName(id string) string {
	if s.cfg.Cluster != "" {
		return s.cfg.Cluster
	}
	return s.nodeName(id)
}
