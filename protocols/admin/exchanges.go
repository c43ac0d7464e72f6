package admin

import (
	"cmp"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// defaultExchangeName stands for the default exchange in paths.
const defaultExchangeName = kernel.DefaultExchangeResource

func (s *Server) exchangeInfo(x *kernel.Exchange, traffic map[status.ExchangeName]*statuspb.Measure) api.Exchange {
	var stats api.ExchangeStats
	m := traffic[status.ExchangeName{Tenant: x.Tenant, Name: x.Name}]
	stats.In, stats.InDetails = counter(m, statuspb.Published)
	stats.Out, stats.OutDetails = counter(m, statuspb.Routed)
	applied := s.exchangePolicy(x)
	var alternate string
	if applied != nil {
		alternate, _ = fieldtable.ObjectOf(applied.Definition)[kernel.ArgAlternate].(string)
	}
	return api.Exchange{
		Name:         x.Name,
		VHost:        x.Tenant,
		Type:         string(x.Type),
		Durable:      x.Durable,
		AutoDelete:   x.AutoDelete,
		Internal:     x.Internal,
		Arguments:    fieldtable.ObjectOf(x.Arguments),
		Policy:       policyName(applied),
		MessageStats: stats,
		Log:          s.exchangeLog(x.Tenant, x.Name),
		Alternate:    cmp.Or(x.Text(kernel.ArgAlternate), alternate),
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
func (c *caller) exchangeTraffic() map[status.ExchangeName]*statuspb.Measure {
	traffic, missing := c.s.status.ExchangeTraffic(c.ctx)
	c.markMissing(missing)
	return traffic
}

func listExchanges(c *caller, req *api.TenantPath) (*rest.Rows[api.Exchange], error) {
	var rows []kernel.Exchange
	for _, vhost := range c.selectedVHosts(req.VHost) {
		rows = append(rows, c.s.status.Exchanges(vhost)...)
	}
	traffic := c.exchangeTraffic()
	name := func(x *kernel.Exchange) string { return x.Name }
	return rest.List(rows, name, func(x *kernel.Exchange) api.Exchange { return c.s.exchangeInfo(x, traffic) }), nil
}

// exchange returns the exchange that a path names. In paths, the default exchange is called defaultExchangeName.
func (c *caller) exchange(vhost, name string) (kernel.Exchange, error) {
	x, ok := c.s.status.Exchange(vhost, definitions.ExchangeName(name))
	if !ok {
		return x, rest.ErrNotFound
	}
	return x, nil
}

func getExchange(c *caller, req *api.ObjectPath) (*api.ExchangeDetails, error) {
	x, err := c.exchange(req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	return &api.ExchangeDetails{
		Exchange: c.s.exchangeInfo(&x, c.exchangeTraffic()),
		Incoming: []struct{}{},
		Outgoing: []struct{}{},
	}, nil
}

func putExchange(c *caller, req *api.PutExchangeRequest) (api.PutResult, error) {
	x, err := req.Body.Exchange(definitions.ExchangeName(req.Name))
	if err != nil {
		return api.PutResult{}, err
	}

	_, present := c.s.status.Exchange(req.VHost, x.Name)
	err = c.withConn(req.VHost, func(conn *broker.Conn) error { return conn.DeclareExchange(c.ctx, x) })
	if err != nil {
		return api.PutResult{}, err
	}
	return api.PutResult{Created: !present}, nil
}

func deleteExchange(c *caller, req *api.DeleteExchangeRequest) (api.NoContent, error) {
	x, err := c.exchange(req.VHost, req.Name)
	if err != nil {
		return api.NoContent{}, err
	}
	err = c.withConn(req.VHost, func(conn *broker.Conn) error { return conn.DeleteExchange(c.ctx, x.Name, req.IfUnused) })
	return api.NoContent{}, err
}

// isShare reports whether a queue name is a share group address.
func isShare(name string) bool { return strings.HasPrefix(name, "$share/") }
