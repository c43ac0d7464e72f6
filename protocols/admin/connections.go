package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// connectionInfo describes a client connection.
type connectionInfo struct {
	Name      string         `json:"name"`
	Given     string         `json:"user_provided_name,omitempty"`
	ClientID  string         `json:"client_id,omitempty"`
	Container string         `json:"container_id,omitempty"` // of AMQP 1.0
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
var protocolNames = map[string]string{"amqp": "AMQP", "amqp10": "AMQP", "mqtt": "MQTT", "kafka": "Kafka"}

func (s *Server) connectionInfo(x *statuspb.Connection) connectionInfo {
	info := connectionInfo{
		Name: x.Name, Given: string(x.GivenName), ClientID: string(x.ClientId), Number: x.Id, Node: nodeName(x.Node), VHost: string(x.Tenant),
		User: string(x.User), By: string(x.User), Mechanism: string(x.Mechanism), State: "running", Type: "network",
		Channels: len(x.Channels), Consumers: int(x.ConsumerCount), At: x.Connected, Timeout: int(x.Heartbeat),
		SSL: x.Tls != nil, Client: fieldtable.ObjectOf(x.KernelProperties()), Protocol: cmp.Or(protocolNames[x.Protocol], x.Protocol),
	}

	if x.Version != "" {
		info.Protocol += " " + x.Version
	}
	if x.Protocol == "amqp10" {
		info.Container = info.ClientID
	}
	if x.Closing {
		info.State = "closing"
	}

	info.PeerHost, info.PeerPort = hostPort(x.Remote)
	info.Host, info.Port = hostPort(x.Local)
	if tls := x.Tls; tls != nil {
		info.TLSVersion = strings.Replace(tls.Version, "TLS ", "tlsv", 1) // RabbitMQ's spelling
		info.TLSCipher = tls.Cipher
		info.PeerSubject = string(tls.PeerSubject)
		info.PeerIssuer = string(tls.PeerIssuer)
	}
	info.Received, info.ReceivedDetails = counter(x.Traffic, statuspb.BytesIn)
	info.Sent, info.SentDetails = counter(x.Traffic, statuspb.BytesOut)
	return info
}

// connections returns the selected connections that the user may see.
func (c *call) connections(req *statuspb.ConnectionsRequest) []*statuspb.Connection {
	if len(req.User) == 0 {
		req.User = []byte(c.visibleUser())
	}
	list, missing := c.s.status.Connections(c.r.Context(), req)
	c.markMissing(missing)
	return slices.DeleteFunc(list, func(x *statuspb.Connection) bool { return !c.canSeeConnection(x) })
}

// visibleUser returns the only user whose clients the user may see, or "" for all.
func (c *call) visibleUser() string {
	if c.hasRole(roleMonitoring) {
		return ""
	}
	return c.user.Name
}

func (c *call) canSeeConnection(x *statuspb.Connection) bool {
	return c.canSee(string(x.User), string(x.Tenant))
}

// connectionSource returns the connections of a resource, with their traffic.
type connectionSource func(*call) []*statuspb.Connection

func everyConnection(c *call) []*statuspb.Connection {
	return c.connections(&statuspb.ConnectionsRequest{Traffic: true})
}

func connectionOfUser(c *call) []*statuspb.Connection {
	if c.args[0] == "" { // it would select all
		return nil
	}
	return c.connections(&statuspb.ConnectionsRequest{Traffic: true, User: []byte(c.args[0])})
}

func connectionInVHost(c *call) []*statuspb.Connection {
	return c.connections(&statuspb.ConnectionsRequest{Traffic: true, Tenant: []byte(c.args[0])})
}

// listConnections is GET /api/connections, /api/connections/username/{user} and
// /api/vhosts/{vhost}/connections.
func listConnections(source connectionSource) handler {
	return func(c *call) error {
		search := strings.ToLower(c.r.URL.Query().Get("search"))
		rows := slices.DeleteFunc(source(c), func(x *statuspb.Connection) bool { return !matchesSearch(x, search) })
		return list(c, rows, func(x **statuspb.Connection) string { return (*x).Name }, func(x **statuspb.Connection) any { return c.s.connectionInfo(*x) })
	}
}

// matchesSearch reports whether a connection's address, client name or user contains a
// lower-case text.
func matchesSearch(x *statuspb.Connection, text string) bool {
	return text == "" || slices.ContainsFunc([]string{string(x.ClientId), string(x.GivenName), string(x.User), x.Name}, func(field string) bool {
		return strings.Contains(strings.ToLower(field), text)
	})
}

// connection returns the connection named in the path.
func (c *call) connection() (*statuspb.Connection, error) {
	found, missing := c.s.status.Connections(c.r.Context(), &statuspb.ConnectionsRequest{Traffic: true, Name: []byte(c.args[0])})
	switch {
	case len(found) == 0 || c.args[0] == "":
		c.markMissing(missing)
		return nil, errNotFound
	case !c.canSeeConnection(found[0]):
		return nil, c.denyTag(kernel.TagMonitoring, "User not authorised to access object")
	}
	return found[0], nil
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
	if err := c.closeConnection(x); err != nil {
		return err
	}
	return c.noContent()
}

// deleteUserConnections is DELETE /api/connections/username/{user}.
func deleteUserConnections(c *call) error {
	if !c.hasRole(roleAdministrator) && c.args[0] != c.user.Name { // even if there are no such connections
		return c.denyTag(kernel.TagAdministrator, "User not authorised to access object")
	}
	for _, x := range connectionOfUser(c) {
		if err := c.closeConnection(x); err != nil && err != errNotFound {
			return err
		}
	}
	return c.noContent()
}

// closeConnection lets administrators close any connection, and other users their own.
func (c *call) closeConnection(x *statuspb.Connection) error {
	if !c.hasRole(roleAdministrator) && string(x.User) != c.user.Name {
		return c.denyTag(kernel.TagAdministrator, "User not authorised to access object")
	}
	err := c.s.status.CloseConnection(c.r.Context(), kernel.ConnectionID(x.Id), c.reason())
	if err != nil && !kernel.UnavailableOrUnknown(err) {
		return errNotFound // the connection closed meanwhile
	}
	return err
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
	conn *statuspb.Connection
	*statuspb.Channel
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
	Links        []linkInfo    `json:"links,omitempty"`
}

// linkInfo describes a link of an AMQP 1.0 session.
type linkInfo struct {
	Name    string `json:"name"`
	Role    string `json:"role"`    // the client's: sender or receiver
	Address string `json:"address"` // empty if each message has its own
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

// connectionRef identifies the connection of a channel or of an exclusive queue.
type connectionRef struct {
	Name string `json:"name"`
	Host string `json:"peer_host"`
	Port int    `json:"peer_port"`
}

func newConnectionRef(x *statuspb.Connection) connectionRef {
	host, port := hostPort(x.Remote)
	return connectionRef{x.Name, host, port}
}

func (ch *channelRow) name() string { return channelName(ch.conn, ch.Number) }

func (ch *channelRow) info() any {
	user := string(ch.conn.User)
	info := channelInfo{
		Name: ch.name(), Number: int(ch.Number), Node: nodeName(ch.conn.Node), VHost: string(ch.conn.Tenant),
		User: user, By: user, State: "running", Consumers: int(ch.Consumers), Unacked: int(ch.Unsettled),
		Prefetch: int(ch.Prefetch), Confirm: ch.Confirms, Unconfirmed: int(ch.Unconfirmed), Connection: newConnectionRef(ch.conn),
	}
	m, stats := ch.Measure, &info.MessageStats
	stats.Publish, stats.PublishDetails = counter(m, statuspb.Published)
	stats.Confirm, stats.ConfirmDetails = counter(m, statuspb.Confirmed)
	stats.DeliverGet, stats.DeliverGetDetails = counter(m, statuspb.Delivered)
	stats.Ack, stats.AckDetails = counter(m, statuspb.Settled)

	for _, l := range ch.Links {
		role := "sender"
		if l.Receives {
			role = "receiver"
		}
		info.Links = append(info.Links, linkInfo{string(l.Name), role, string(l.Address)})
	}
	return info
}

func channelsOf(conns ...*statuspb.Connection) (rows []channelRow) {
	for _, x := range conns {
		for _, ch := range x.Channels {
			rows = append(rows, channelRow{x, ch})
		}
	}
	return rows
}

// listChannels is GET /api/channels and /api/vhosts/{vhost}/channels.
func listChannels(source connectionSource) handler {
	return func(c *call) error { return list(c, channelsOf(source(c)...), (*channelRow).name, (*channelRow).info) }
}

// channelsOfConnection is GET /api/connections/{name}/channels.
func channelsOfConnection(c *call) error {
	x, err := c.connection()
	if err != nil {
		return err
	}
	return list(c, channelsOf(x), (*channelRow).name, (*channelRow).info)
}

// getChannel is GET /api/channels/{name}.
func getChannel(c *call) error {
	connection, _, _ := strings.Cut(c.args[0], " (")
	for _, ch := range channelsOf(c.connections(&statuspb.ConnectionsRequest{Traffic: true, Name: []byte(connection)})...) {
		if ch.name() == c.args[0] {
			return writeObject(c, ch.info())
		}
	}
	return errNotFound
}
