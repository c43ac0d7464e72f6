package status

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// Exchanges lists the exchanges of a tenant by name, the default one first.
func (s *Service) Exchanges(tenant string) []kernel.Exchange {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return nil
	}
	list := []kernel.Exchange{defaultExchange(tenant)}
	t.Table().Exchanges(func(x kernel.Exchange) { list = append(list, x) })
	slices.SortFunc(list, func(x, y kernel.Exchange) int { return cmp.Compare(x.Name, y.Name) })
	return list
}

// Exchange returns an exchange of a tenant.
func (s *Service) Exchange(tenant, name string) (kernel.Exchange, bool) {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return kernel.Exchange{}, false
	}
	if name == kernel.ExchangeDefault {
		return defaultExchange(tenant), true
	}
	x, _, ok := t.Table().Exchange(name)
	return x, ok
}

func defaultExchange(tenant string) kernel.Exchange {
	return kernel.Exchange{Tenant: tenant, Type: kernel.Direct, Durable: true}
}

// ExchangeLogs lists the exchange logs of some tenants by tenant and exchange.
func (s *Service) ExchangeLogs(tenants ...string) (list []*catalog.ExchangeLog) {
	s.cfg.View.State().ExchangeLogs(func(l *catalog.ExchangeLog) {
		if slices.Contains(tenants, l.Tenant) {
			list = append(list, l)
		}
	})
	return list
}

// BindingsFrom lists the bindings from an exchange, in no order.
func (s *Service) BindingsFrom(tenant, exchange string) []kernel.Binding {
	if t, ok := s.cfg.View.Tenant(tenant); ok {
		return t.Table().BindingsFrom(exchange)
	}
	return nil
}

// EachBindingFrom is BindingsFrom without copies. fn may keep a binding, and must not change it.
func (s *Service) EachBindingFrom(tenant, exchange string, fn func(*kernel.Binding)) {
	if t, ok := s.cfg.View.Tenant(tenant); ok {
		t.Table().EachBindingFrom(exchange, fn)
	}
}

// Bindings lists the bindings of a tenant, in no order. They belong to the routing table, and must not be changed.
func (s *Service) Bindings(tenant string) []*kernel.Binding {
	t, ok := s.cfg.View.Tenant(tenant)
	if !ok {
		return nil
	}

	table := t.Table()
	list := make([]*kernel.Binding, 0, table.Bindings())
	table.EachBinding(func(b *kernel.Binding) { list = append(list, b) })
	return list
}

// BindingsOf lists the bindings to a queue, by exchange.
func (s *Service) BindingsOf(tenant, queue string) []kernel.Binding {
	if t, ok := s.cfg.View.Tenant(tenant); ok {
		return t.Table().BindingsOf(queue)
	}
	return nil
}

// exchangeCount counts the exchanges of all tenants.
func (s *Service) exchangeCount() (n int64) {
	for _, t := range s.cfg.View.Tenants() {
		n++ // the default exchange, which no table holds
		t.Table().Exchanges(func(kernel.Exchange) { n++ })
	}
	return n
}

// ExchangeName identifies an exchange.
type ExchangeName struct{ Tenant, Name string }

// LocalExchangeTraffic returns the counters Published and Routed of this node's publishes to each
// exchange. MQTT publishes count towards amq.topic.
func (s *Service) LocalExchangeTraffic() (list []*statuspb.Exchange) {
	now := time.Now()
	s.cfg.Publish.Traffic(func(tenant, name string, in, out uint64) {
		if in > 0 { // unused exchanges take no memory
			m := s.process.exchanges.measure(ExchangeName{tenant, name}, now, counts{
				statuspb.Published: int64(in),
				statuspb.Routed:    int64(out),
			})
			list = append(list, &statuspb.Exchange{Tenant: []byte(tenant), Name: []byte(name), Measure: m})
		}
	})
	return list
}

// ExchangeTraffic sums LocalExchangeTraffic over all nodes.
func (s *Service) ExchangeTraffic(ctx context.Context) (sums map[ExchangeName]*statuspb.Measure, missing []string) {
	responses, missing := askProcesses(ctx, s, &kernelpb.Empty{}, nil, s.process.Exchanges, statuspb.ProcessClient.Exchanges)
	sums = map[ExchangeName]*statuspb.Measure{}
	for _, r := range responses {
		for _, x := range r.Exchanges {
			name := ExchangeName{string(x.Tenant), string(x.Name)}
			if sums[name] == nil {
				sums[name] = &statuspb.Measure{}
			}
			sums[name].Add(x.Measure)
		}
	}
	return sums, missing
}
