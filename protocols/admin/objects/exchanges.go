package objects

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
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// defaultExchangeName stands for the default exchange in paths.
const defaultExchangeName = kernel.DefaultExchangeResource

func exchangeInfo(s *request.Backend, x *kernel.Exchange, traffic map[status.ExchangeName]*statuspb.Measure) api.Exchange {
	var stats api.ExchangeStats
	m := traffic[status.ExchangeName{Tenant: x.Tenant, Name: x.Name}]
	stats.In, stats.InDetails = Counter(m, statuspb.Published)
	stats.Out, stats.OutDetails = Counter(m, statuspb.Routed)
	applied := exchangePolicy(s, x)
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
		Log:          exchangeLog(s, x.Tenant, x.Name),
		Alternate:    cmp.Or(x.Text(kernel.ArgAlternate), alternate),
	}
}

// exchangePolicy returns the policy that applies to an exchange, or nil.
func exchangePolicy(s *request.Backend, x *kernel.Exchange) *kernel.Policy {
	if t, ok := s.Broker.View.Tenant(x.Tenant); ok && x.Name != kernel.ExchangeDefault {
		return t.Policies().Exchange(x.Name)
	}
	return nil
}

// exchangeTraffic returns the counters of all exchanges that have been published to.
func exchangeTraffic(c *request.Caller) map[status.ExchangeName]*statuspb.Measure {
	traffic, missing := c.Status.ExchangeTraffic(c.Ctx)
	c.MarkMissing(missing)
	return traffic
}

func listExchanges(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Exchange], error) {
	var rows []kernel.Exchange
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		rows = append(rows, c.Status.Exchanges(vhost)...)
	}
	traffic := exchangeTraffic(c)
	name := func(x *kernel.Exchange) string { return x.Name }
	return rest.List(rows, name, func(x *kernel.Exchange) api.Exchange { return exchangeInfo(c.Backend, x, traffic) }), nil
}

// exchange returns the exchange that a path names. In paths, the default exchange is called defaultExchangeName.
func exchange(c *request.Caller, vhost, name string) (kernel.Exchange, error) {
	x, ok := c.Status.Exchange(vhost, definitions.ExchangeName(name))
	if !ok {
		return x, rest.ErrNotFound
	}
	return x, nil
}

func getExchange(c *request.Caller, req *api.ObjectPath) (*api.ExchangeDetails, error) {
	x, err := exchange(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	return &api.ExchangeDetails{
		Exchange: exchangeInfo(c.Backend, &x, exchangeTraffic(c)),
		Incoming: []struct{}{},
		Outgoing: []struct{}{},
	}, nil
}

func putExchange(c *request.Caller, req *api.PutExchangeRequest) (api.PutResult, error) {
	x, err := definitions.ParseExchange(&req.Body, definitions.ExchangeName(req.Name))
	if err != nil {
		return api.PutResult{}, err
	}

	_, present := c.Status.Exchange(req.VHost, x.Name)
	err = c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.DeclareExchange(c.Ctx, x) })
	if err != nil {
		return api.PutResult{}, err
	}
	return api.PutResult{Created: !present}, nil
}

func deleteExchange(c *request.Caller, req *api.DeleteExchangeRequest) (api.NoContent, error) {
	x, err := exchange(c, req.VHost, req.Name)
	if err != nil {
		return api.NoContent{}, err
	}
	err = c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.DeleteExchange(c.Ctx, x.Name, req.IfUnused) })
	return api.NoContent{}, err
}

// isShare reports whether a queue name is a share group address.
func isShare(name string) bool { return strings.HasPrefix(name, "$share/") }
