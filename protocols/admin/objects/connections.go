package objects

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// protocolNames maps protocols to RabbitMQ's display names.
var protocolNames = map[string]string{"amqp": "AMQP", "amqp10": "AMQP", "mqtt": "MQTT", "kafka": "Kafka", "stomp": "STOMP"}

func connectionInfo(s *request.Backend, x *statuspb.Connection) api.Connection {
	info := api.Connection{
		Name:      x.Name,
		Given:     string(x.GivenName),
		ClientID:  string(x.ClientId),
		Number:    x.Id,
		Node:      request.NodeName(x.Node),
		VHost:     string(x.Tenant),
		User:      string(x.User),
		By:        string(x.User),
		Mechanism: string(x.Mechanism),
		State:     "running",
		Type:      "network",
		Channels:  len(x.Channels),
		Consumers: int(x.ConsumerCount),
		At:        x.Connected,
		Timeout:   int(x.Heartbeat),
		SSL:       x.Tls != nil,
		Client:    fieldtable.ObjectOf(x.KernelProperties()),
		Protocol:  cmp.Or(protocolNames[x.Protocol], x.Protocol),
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

	info.PeerHost, info.PeerPort = HostPort(x.Remote)
	info.Host, info.Port = HostPort(x.Local)
	if tls := x.Tls; tls != nil {
		info.TLSVersion = strings.Replace(tls.Version, "TLS ", "tlsv", 1) // RabbitMQ's spelling
		info.TLSCipher = tls.Cipher
		info.PeerSubject = string(tls.PeerSubject)
		info.PeerIssuer = string(tls.PeerIssuer)
	}
	info.Received, info.ReceivedDetails = Counter(x.Traffic, statuspb.BytesIn)
	info.Sent, info.SentDetails = Counter(x.Traffic, statuspb.BytesOut)
	return info
}

// Connections returns the selected connections that the user may see.
func Connections(c *request.Caller, req *statuspb.ConnectionsRequest) []*statuspb.Connection {
	if len(req.User) == 0 {
		req.User = []byte(visibleUser(c))
	}
	list, missing := c.Status.Connections(c.Ctx, req)
	c.MarkMissing(missing)
	return slices.DeleteFunc(list, func(x *statuspb.Connection) bool { return !canSeeConnection(c, x) })
}

// visibleUser returns the caller's name if the caller may see only its own clients, and "" if it may see the clients of
// all users.
func visibleUser(c *request.Caller) string {
	if c.HasRole(api.RoleMonitoring) {
		return ""
	}
	return c.User.Name
}

func canSeeConnection(c *request.Caller, x *statuspb.Connection) bool {
	return canSee(c, string(x.User), string(x.Tenant))
}

// connectionsOfUser returns the connections of a user that the caller may see, with their traffic.
func connectionsOfUser(c *request.Caller, user string) []*statuspb.Connection {
	if user == "" { // an empty name would select all users
		return nil
	}
	return Connections(c, &statuspb.ConnectionsRequest{Traffic: true, User: []byte(user)})
}

// connectionsIn returns the connections of a virtual host that the caller may see, with their traffic. An empty vhost
// selects all virtual hosts.
func connectionsIn(c *request.Caller, vhost string) []*statuspb.Connection {
	return Connections(c, &statuspb.ConnectionsRequest{Traffic: true, Tenant: []byte(vhost)})
}

func listConnections(c *request.Caller, req *api.ListConnectionsRequest) (*rest.Rows[api.Connection], error) {
	return searchConnections(c, connectionsIn(c, ""), req.Search), nil
}

func vhostConnections(c *request.Caller, req *api.ListVHostConnectionsRequest) (*rest.Rows[api.Connection], error) {
	return searchConnections(c, connectionsIn(c, req.VHost), req.Search), nil
}

func userConnections(c *request.Caller, req *api.ListUserConnectionsRequest) (*rest.Rows[api.Connection], error) {
	return searchConnections(c, connectionsOfUser(c, req.User), req.Search), nil
}

// searchConnections returns a list response with the connections in all that match the search text.
func searchConnections(c *request.Caller, all []*statuspb.Connection, search string) *rest.Rows[api.Connection] {
	search = strings.ToLower(search)
	rows := slices.DeleteFunc(all, func(x *statuspb.Connection) bool { return !matchesSearch(x, search) })

	name := func(x **statuspb.Connection) string { return (*x).Name }
	return rest.List(rows, name, func(x **statuspb.Connection) api.Connection { return connectionInfo(c.Backend, *x) })
}

// matchesSearch reports whether a connection's address, client name or user contains a
// lower-case text.
func matchesSearch(x *statuspb.Connection, text string) bool {
	return text == "" || slices.ContainsFunc([]string{
		string(x.ClientId), string(x.GivenName), string(x.User), x.Name,
	}, func(field string) bool {
		return strings.Contains(strings.ToLower(field), text)
	})
}

// connection returns a connection that the user may see.
func connection(c *request.Caller, name string) (*statuspb.Connection, error) {
	found, missing := c.Status.Connections(c.Ctx, &statuspb.ConnectionsRequest{Traffic: true, Name: []byte(name)})
	switch {
	case len(found) == 0 || name == "":
		c.MarkMissing(missing)
		return nil, rest.ErrNotFound
	case !canSeeConnection(c, found[0]):
		return nil, c.DenyTag(kernel.TagMonitoring, "User not authorised to access object")
	}
	return found[0], nil
}

func getConnection(c *request.Caller, req *api.NamePath) (*api.Connection, error) {
	x, err := connection(c, req.Name)
	if err != nil {
		return nil, err
	}
	return new(connectionInfo(c.Backend, x)), nil
}

// deleteConnection closes the connection and passes
// the X-Reason header on to the client.
func deleteConnection(c *request.Caller, req *api.CloseConnectionRequest) (api.NoContent, error) {
	x, err := connection(c, req.Name)
	if err != nil {
		return api.NoContent{}, err
	}
	return api.NoContent{}, closeConnection(c, x, req.Reason)
}

func deleteUserConnections(c *request.Caller, req *api.CloseUserConnectionsRequest) (api.NoContent, error) {
	if !c.HasRole(api.RoleAdministrator) && req.User != c.User.Name { // even if there are no such connections
		return api.NoContent{}, c.DenyTag(kernel.TagAdministrator, "User not authorised to access object")
	}
	for _, x := range connectionsOfUser(c, req.User) {
		if err := closeConnection(c, x, req.Reason); err != nil && err != rest.ErrNotFound {
			return api.NoContent{}, err
		}
	}
	return api.NoContent{}, nil
}

// closeConnection lets administrators close any connection, and other users their own.
func closeConnection(c *request.Caller, x *statuspb.Connection, reason string) error {
	if !c.HasRole(api.RoleAdministrator) && string(x.User) != c.User.Name {
		return c.DenyTag(kernel.TagAdministrator, "User not authorised to access object")
	}
	reason = cmp.Or(reason[:min(len(reason), maxReason)], "Closed via management plugin")
	err := c.Status.CloseConnection(c.Ctx, kernel.ConnectionID(x.Id), reason)
	if err != nil && !kernel.UnavailableOrUnknown(err) {
		return rest.ErrNotFound // the connection closed meanwhile
	}
	return err
}

// maxReason limits the length of X-Reason, in bytes.
const maxReason = 200

// channelRow pairs a channel with its connection.
type channelRow struct {
	conn *statuspb.Connection
	*statuspb.Channel
}

func newConnectionRef(x *statuspb.Connection) api.ConnectionRef {
	host, port := HostPort(x.Remote)
	return api.ConnectionRef{Name: x.Name, Host: host, Port: port}
}

func (ch *channelRow) name() string { return channelName(ch.conn, ch.Number) }

func (ch *channelRow) info() api.Channel {
	user := string(ch.conn.User)
	info := api.Channel{
		Name:        ch.name(),
		Number:      int(ch.Number),
		Node:        request.NodeName(ch.conn.Node),
		VHost:       string(ch.conn.Tenant),
		User:        user,
		By:          user,
		State:       "running",
		Consumers:   int(ch.Consumers),
		Unacked:     int(ch.Unsettled),
		Prefetch:    int(ch.Prefetch),
		Confirm:     ch.Confirms,
		Unconfirmed: int(ch.Unconfirmed),
		Connection:  newConnectionRef(ch.conn),
	}
	m, stats := ch.Measure, &info.MessageStats
	stats.Publish, stats.PublishDetails = Counter(m, statuspb.Published)
	stats.Confirm, stats.ConfirmDetails = Counter(m, statuspb.Confirmed)
	stats.DeliverGet, stats.DeliverGetDetails = Counter(m, statuspb.Delivered)
	stats.Ack, stats.AckDetails = Counter(m, statuspb.Settled)

	for _, l := range ch.Links {
		role := "sender"
		if l.Receives {
			role = "receiver"
		}
		info.Links = append(info.Links, api.Link{Name: string(l.Name), Role: role, Address: string(l.Address)})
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

func channelRows(conns ...*statuspb.Connection) *rest.Rows[api.Channel] {
	return rest.List(channelsOf(conns...), (*channelRow).name, (*channelRow).info)
}

func listChannels(c *request.Caller, _ *api.NoParameters) (*rest.Rows[api.Channel], error) {
	return channelRows(connectionsIn(c, "")...), nil
}

func vhostChannels(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Channel], error) {
	return channelRows(connectionsIn(c, req.VHost)...), nil
}

func channelsOfConnection(c *request.Caller, req *api.NamePath) (*rest.Rows[api.Channel], error) {
	x, err := connection(c, req.Name)
	if err != nil {
		return nil, err
	}
	return channelRows(x), nil
}

func getChannel(c *request.Caller, req *api.NamePath) (*api.Channel, error) {
	connection, _, _ := strings.Cut(req.Name, " (")
	for _, ch := range channelsOf(Connections(c, &statuspb.ConnectionsRequest{Traffic: true, Name: []byte(connection)})...) {
		if ch.name() == req.Name {
			return new(ch.info()), nil
		}
	}
	return nil, rest.ErrNotFound
}
