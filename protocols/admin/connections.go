package admin

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
)

// connectionInfo describes a client connection.
type connectionInfo struct {
	Name      string         `json:"name"`
	Given     string         `json:"user_provided_name,omitempty"`
	ClientID  string         `json:"client_id,omitempty"`
	Number    uint64         `json:"connection_id"`
	Node      string         `json:"node"`
	VHost     string         `json:"vhost"`
	User      string         `json:"user"`
	By        string         `json:"user_who_performed_action"`
	Protocol  string         `json:"protocol"`
	Mechanism string         `json:"auth_mechanism"`
	State     string         `json:"state"`
	Type      string         `json:"type"`
	Channels  int            `json:"channels"`
	Consumers int            `json:"consumer_count"`
	At        int64          `json:"connected_at"` // milliseconds
	Timeout   int            `json:"timeout"`      // heartbeat interval in seconds
	PeerHost  string         `json:"peer_host"`
	PeerPort  int            `json:"peer_port"`
	Host      string         `json:"host"`
	Port      int            `json:"port"`
	SSL       bool           `json:"ssl"`
	Client    map[string]any `json:"client_properties"`

	TLSVersion  string `json:"ssl_protocol,omitempty"`
	TLSCipher   string `json:"ssl_cipher,omitempty"`
	PeerSubject string `json:"peer_cert_subject,omitempty"`
	PeerIssuer  string `json:"peer_cert_issuer,omitempty"`

	Received        int64 `json:"recv_oct"`
	ReceivedDetails rate  `json:"recv_oct_details"`
	Sent            int64 `json:"send_oct"`
	SentDetails     rate  `json:"send_oct_details"`
}

// protocolNames maps protocols to RabbitMQ's display names.
var protocolNames = map[string]string{"amqp": "AMQP", "mqtt": "MQTT", "kafka": "Kafka"}

func (s *Server) connectionInfo(x *broker.ConnectionStatus) connectionInfo {
	info := connectionInfo{
		Name: connectionName(&x.Info), ClientID: x.Info.ClientID, Number: uint64(x.ID), Node: s.nodeOf(&x.Info), VHost: x.Identity.Tenant,
		User: x.Identity.User, By: x.Identity.User, Mechanism: x.Info.Mechanism, State: "running", Type: "network",
		Channels: len(x.Channels), Consumers: x.Consumers, At: x.Connected.UnixMilli(), Timeout: int(x.Info.Heartbeat / time.Second),
		SSL: x.Info.Secure, Client: s.cfg.Mapper.Values(x.Info.Properties),
	}
	info.Protocol = cmp.Or(protocolNames[string(x.Info.Protocol)], string(x.Info.Protocol))
	if x.Info.Version != "" {
		info.Protocol += " " + x.Info.Version
	}
	if x.Closing {
		info.State = "closing"
	}
	if x.Info.Name != info.Name {
		info.Given = x.Info.Name
	}
	info.PeerHost, info.PeerPort = hostPort(x.Info.Remote)
	info.Host, info.Port = hostPort(x.Info.Local)
	tls := &x.Info.TLS
	info.TLSVersion = strings.Replace(tls.Version, "TLS ", "tlsv", 1) // RabbitMQ's spelling
	info.TLSCipher, info.PeerSubject, info.PeerIssuer = tls.Cipher, tls.PeerSubject, tls.PeerIssuer
	if x.Info.Socket != nil {
		received, sent := x.Info.Socket.Bytes()
		m := s.measureClient(x, 0, counts{bytesIn: int64(received), bytesOut: int64(sent)})
		info.Received, info.ReceivedDetails = m.of(bytesIn)
		info.Sent, info.SentDetails = m.of(bytesOut)
	}
	return info
}

// connections returns the connections that the user may see, except those of the API
// itself.
func (c *call) connections() []broker.ConnectionStatus {
	rows := []broker.ConnectionStatus{}
	for _, x := range c.s.node.Connections() {
		if x.Info.Protocol != protocol && c.canSee(x.Identity.User, x.Identity.Tenant) {
			rows = append(rows, x)
		}
	}
	return rows
}

func connectionRowName(x *broker.ConnectionStatus) string { return connectionName(&x.Info) }

// listConnections is GET /api/connections, /api/connections/username/{user} and
// /api/vhosts/{vhost}/connections.
func listConnections(want func(c *call, x *broker.ConnectionStatus) bool) handler {
	return func(c *call) error {
		rows, search := []broker.ConnectionStatus{}, strings.ToLower(c.r.URL.Query().Get("search"))
		for _, x := range c.connections() {
			if want(c, &x) && matchesSearch(&x, search) {
				rows = append(rows, x)
			}
		}
		return list(c, rows, connectionRowName, func(x *broker.ConnectionStatus) any { return c.s.connectionInfo(x) })
	}
}

// matchesSearch reports whether a connection's address, client name or user contains a
// lower-case text.
func matchesSearch(x *broker.ConnectionStatus, text string) bool {
	return text == "" || slices.ContainsFunc([]string{x.Info.ClientID, x.Info.Name, x.Identity.User, connectionName(&x.Info)}, func(field string) bool {
		return strings.Contains(strings.ToLower(field), text)
	})
}

func everyConnection(*call, *broker.ConnectionStatus) bool      { return true }
func connectionOfUser(c *call, x *broker.ConnectionStatus) bool { return x.Identity.User == c.args[0] }
func connectionInVHost(c *call, x *broker.ConnectionStatus) bool {
	return x.Identity.Tenant == c.args[0]
}
func (c *call) namedConnection(x *broker.ConnectionStatus) bool {
	return connectionName(&x.Info) == c.args[0]
}

// connection returns the connection named in the path.
func (c *call) connection() (*broker.ConnectionStatus, error) {
	all := c.s.node.Connections()
	for i := range all {
		x := &all[i]
		if x.Info.Protocol == protocol || !c.namedConnection(x) {
			continue
		}
		if !c.canSee(x.Identity.User, x.Identity.Tenant) {
			return nil, unauthorised("User not authorised to access object")
		}
		return x, nil
	}
	return nil, errNotFound
}

// getConnection is GET /api/connections/{name}.
func getConnection(c *call) error {
	x, err := c.connection()
	if err != nil {
		return err
	}
	return writeObject(c, c.s.connectionInfo(x))
}

// deleteConnection is DELETE /api/connections/{name}. It closes the connection and passes
// the X-Reason header on to the client.
func deleteConnection(c *call) error {
	x, err := c.connection()
	if err != nil {
		return err
	}
	if err := c.mayClose(x); err != nil {
		return err
	}
	if err := c.s.node.CloseConnection(x.ID, c.reason()); err != nil {
		return errNotFound // the connection closed meanwhile
	}
	return c.noContent()
}

// deleteUserConnections is DELETE /api/connections/username/{user}.
func deleteUserConnections(c *call) error {
	if !c.hasRole(roleAdministrator) && c.args[0] != c.user.Name { // even if there are no such connections
		return unauthorised("User not authorised to access object")
	}
	for _, x := range c.connections() {
		if x.Identity.User != c.args[0] {
			continue
		}
		if err := c.mayClose(&x); err != nil {
			return err
		}
		_ = c.s.node.CloseConnection(x.ID, c.reason()) // fails only if already closed
	}
	return c.noContent()
}

// mayClose lets administrators close any connection, and other users their own.
func (c *call) mayClose(x *broker.ConnectionStatus) error {
	if c.hasRole(roleAdministrator) || x.Identity.User == c.user.Name {
		return nil
	}
	return unauthorised("User not authorised to access object")
}

// maxReason limits the length of X-Reason, in bytes.
const maxReason = 200

func (c *call) reason() string {
	reason := c.r.Header.Get("X-Reason")
	if reason == "" {
		return "Closed via management plugin"
	}
	return reason[:min(len(reason), maxReason)]
}

// channelRow pairs a channel with its connection.
type channelRow struct {
	conn *broker.ConnectionStatus
	kernel.ChannelStatus
}

// channelInfo describes an AMQP channel.
type channelInfo struct {
	Name         string        `json:"name"`
	Number       int           `json:"number"`
	Connection   connectionRef `json:"connection_details"`
	Node         string        `json:"node"`
	VHost        string        `json:"vhost"`
	User         string        `json:"user"`
	By           string        `json:"user_who_performed_action"`
	State        string        `json:"state"`
	Consumers    int           `json:"consumer_count"`
	Unacked      int           `json:"messages_unacknowledged"`
	Prefetch     int           `json:"prefetch_count"`
	Confirm      bool          `json:"confirm"`
	Tx           bool          `json:"transactional"`
	Unconfirmed  int           `json:"messages_unconfirmed"`
	MessageStats channelStats  `json:"message_stats"`
}

// channelStats holds the message counters of a channel. Ack includes rejections.
type channelStats struct {
	Publish           int64 `json:"publish"`
	PublishDetails    rate  `json:"publish_details"`
	Confirm           int64 `json:"confirm"`
	ConfirmDetails    rate  `json:"confirm_details"`
	DeliverGet        int64 `json:"deliver_get"`
	DeliverGetDetails rate  `json:"deliver_get_details"`
	Ack               int64 `json:"ack"`
	AckDetails        rate  `json:"ack_details"`
}

// connectionRef identifies a channel's connection.
type connectionRef struct {
	Name string `json:"name"`
	Host string `json:"peer_host"`
	Port int    `json:"peer_port"`
}

func (s *Server) channelInfo(ch *channelRow) channelInfo {
	info := channelInfo{
		Name: channelName(&ch.conn.Info, ch.Number), Number: ch.Number, Node: s.nodeOf(&ch.conn.Info), VHost: ch.conn.Identity.Tenant,
		User: ch.conn.Identity.User, By: ch.conn.Identity.User, State: "running", Consumers: ch.Consumers, Unacked: ch.Unsettled,
		Prefetch: ch.Prefetch, Confirm: ch.Confirms, Connection: connectionRef{Name: connectionName(&ch.conn.Info)},
	}
	info.Connection.Host, info.Connection.Port = hostPort(ch.conn.Info.Remote)
	info.Unconfirmed = ch.Unconfirmed
	m := s.measureClient(ch.conn, ch.Number, counts{
		published: int64(ch.Published), confirmed: int64(ch.Confirmed), delivered: int64(ch.Delivered), settled: int64(ch.Settled),
	})
	stats := &info.MessageStats
	stats.Publish, stats.PublishDetails = m.of(published)
	stats.Confirm, stats.ConfirmDetails = m.of(confirmed)
	stats.DeliverGet, stats.DeliverGetDetails = m.of(delivered)
	stats.Ack, stats.AckDetails = m.of(settled)
	return info
}

// channels returns the channels of the visible connections that match want.
func (c *call) channels(want func(*broker.ConnectionStatus) bool) []channelRow {
	rows := []channelRow{}
	conns := c.connections()
	for i := range conns {
		if !want(&conns[i]) {
			continue
		}
		for _, ch := range conns[i].Channels {
			rows = append(rows, channelRow{&conns[i], ch})
		}
	}
	return rows
}

// listChannels is GET /api/channels, /api/vhosts/{vhost}/channels and
// /api/connections/{name}/channels.
func listChannels(want func(c *call, x *broker.ConnectionStatus) bool) handler {
	return func(c *call) error {
		rows := c.channels(func(x *broker.ConnectionStatus) bool { return want(c, x) })
		return list(c, rows, func(ch *channelRow) string { return channelName(&ch.conn.Info, ch.Number) },
			func(ch *channelRow) any { return c.s.channelInfo(ch) })
	}
}

func channelsOfConnection(c *call) error {
	x, err := c.connection()
	if err != nil {
		return err
	}
	return listChannels(func(_ *call, y *broker.ConnectionStatus) bool { return y.ID == x.ID })(c)
}

// getChannel is GET /api/channels/{name}.
func getChannel(c *call) error {
	rows := c.channels(func(*broker.ConnectionStatus) bool { return true })
	for i := range rows {
		if channelName(&rows[i].conn.Info, rows[i].Number) == c.args[0] {
			return writeObject(c, c.s.channelInfo(&rows[i]))
		}
	}
	return errNotFound
}
