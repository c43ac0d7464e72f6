package admin

import (
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// defaultExchangeName stands for the default exchange in paths.
const defaultExchangeName = kernel.DefaultExchangeResource

// exchangeInfo describes an exchange.
type exchangeInfo struct {
	Name         string           `json:"name"`
	VHost        string           `json:"vhost"`
	Type         string           `json:"type"`
	Durable      bool             `json:"durable"`
	AutoDelete   bool             `json:"auto_delete"`
	Internal     bool             `json:"internal"`
	Arguments    map[string]any   `json:"arguments"`
	Policy       *string          `json:"policy,omitempty"`
	By           string           `json:"user_who_performed_action"`
	MessageStats exchangeStats    `json:"message_stats"`
	Log          *exchangeLogInfo `json:"log,omitempty"`
}

// exchangeStats counts the messages published to an exchange and the copies it routed.
type exchangeStats struct {
	In         int64 `json:"publish_in"`
	InDetails  rate  `json:"publish_in_details"`
	Out        int64 `json:"publish_out"`
	OutDetails rate  `json:"publish_out_details"`
}

func (s *Server) exchangeInfo(x *kernel.Exchange, traffic map[status.ExchangeName]*statuspb.Measure) exchangeInfo {
	var stats exchangeStats
	m := traffic[status.ExchangeName{Tenant: x.Tenant, Name: x.Name}]
	stats.In, stats.InDetails = counter(m, statuspb.Published)
	stats.Out, stats.OutDetails = counter(m, statuspb.Routed)
	return exchangeInfo{
		Name: x.Name, VHost: x.Tenant, Type: string(x.Type), Durable: x.Durable, AutoDelete: x.AutoDelete, Internal: x.Internal,
		Arguments: fieldtable.ObjectOf(x.Arguments), Policy: policyName(s.exchangePolicy(x)), MessageStats: stats,
		Log: s.exchangeLog(x.Tenant, x.Name),
	}
}

// exchangePolicy returns the policy that applies to an exchange, or nil.
func (s *Server) exchangePolicy(x *kernel.Exchange) *kernel.Policy {
	if t, ok := s.broker.View.Tenant(x.Tenant); ok && x.Name != kernel.ExchangeDefault {
		return t.Policies().Exchange(x.Name)
	}
	return nil
}

// exchangeTraffic returns the counters of all exchanges that have been published to.
func (c *call) exchangeTraffic() map[status.ExchangeName]*statuspb.Measure {
	traffic, missing := c.s.status.ExchangeTraffic(c.r.Context())
	c.markMissing(missing)
	return traffic
}

// listExchanges is GET /api/exchanges and /api/exchanges/{vhost}.
func listExchanges(c *call) error {
	var rows []kernel.Exchange
	for _, vhost := range c.selectedVHosts() {
		rows = append(rows, c.s.status.Exchanges(vhost)...)
	}
	traffic := c.exchangeTraffic()
	return list(c, rows, func(x *kernel.Exchange) string { return x.Name }, func(x *kernel.Exchange) any { return c.s.exchangeInfo(x, traffic) })
}

// exchange returns the exchange named in the path.
func (c *call) exchange() (kernel.Exchange, error) {
	x, ok := c.s.status.Exchange(c.args[0], definitions.ExchangeName(c.args[1]))
	if !ok {
		return x, errNotFound
	}
	return x, nil
}

// getExchange is GET /api/exchanges/{vhost}/{name}.
func getExchange(c *call) error {
	x, err := c.exchange()
	if err != nil {
		return err
	}
	return writeObject(c, struct {
		exchangeInfo
		Incoming []struct{} `json:"incoming"`
		Outgoing []struct{} `json:"outgoing"`
	}{c.s.exchangeInfo(&x, c.exchangeTraffic()), []struct{}{}, []struct{}{}})
}

// putExchange is PUT /api/exchanges/{vhost}/{name}.
func putExchange(c *call) error {
	var body definitions.ExchangeSettings
	if err := c.read(&body); err != nil {
		return err
	}

	x, err := body.Exchange(definitions.ExchangeName(c.args[1]))
	if err != nil {
		return err
	}

	_, present := c.s.status.Exchange(c.args[0], x.Name)
	err = c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.DeclareExchange(c.r.Context(), x) })
	if err != nil {
		return err
	}
	return c.createdOrUpdated(!present)
}

// deleteExchange is DELETE /api/exchanges/{vhost}/{name}.
func deleteExchange(c *call) error {
	x, err := c.exchange()
	if err != nil {
		return err
	}
	unused := c.r.URL.Query().Get("if-unused") == "true"
	err = c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.DeleteExchange(c.r.Context(), x.Name, unused) })
	if err != nil {
		return err
	}
	return c.noContent()
}

// isShare reports whether a queue name is a share group address.
func isShare(name string) bool { return strings.HasPrefix(name, "$share/") }
