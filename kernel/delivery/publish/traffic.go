package publish

import (
	"strings"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

type exchangeKey struct{ tenant, exchange string }

// exchangeCounters counts the publishes to one exchange. Cached routes point at it.
type exchangeCounters struct{ in, out atomic.Uint64 }

func (c *exchangeCounters) add(published, matched int) {
	c.in.Add(uint64(published))
	c.out.Add(uint64(matched))
}

func (s *Service) countersOf(tenant, exchange string) *exchangeCounters {
	c, ok := s.traffic.Load(exchangeKey{tenant, exchange})
	if !ok {
		c, _ = s.traffic.LoadOrStore(exchangeKey{tenant, strings.Clone(exchange)}, new(exchangeCounters))
	}
	return c.(*exchangeCounters)
}

// pruneTraffic deletes the counters of exchanges that no longer exist.
func (s *Service) pruneTraffic(state *catalog.State) {
	s.Traffic(func(tenant, exchange string, _, _ uint64) {
		_, hasTenant := state.Tenant(tenant)
		_, declared := state.Exchange(tenant, exchange)
		_, predeclared := routing.PredeclaredType(exchange)
		if !hasTenant || (!declared && !predeclared && exchange != "") {
			s.traffic.Delete(exchangeKey{tenant, exchange})
		}
	})
}

// ExchangeTraffic counts the publishes to an exchange on one node since it started.
type ExchangeTraffic struct {
	In  uint64 // messages published to the exchange
	Out uint64 // copies routed to queues and subscribers; a filter on another node counts once, as do all persistent sessions
}

// ExchangeTraffic returns this node's counters of an exchange. MQTT publishes count towards
// amq.topic.
func (s *Service) ExchangeTraffic(tenant, exchange string) ExchangeTraffic {
	v, ok := s.traffic.Load(exchangeKey{tenant, exchange})
	if !ok {
		return ExchangeTraffic{}
	}
	c := v.(*exchangeCounters)
	return ExchangeTraffic{In: c.in.Load(), Out: c.out.Load()}
}

// Traffic calls fn with the ExchangeTraffic of each exchange that was published to on this node.
func (s *Service) Traffic(fn func(tenant, exchange string, in, out uint64)) {
	s.traffic.Range(func(k, v any) bool {
		key, c := k.(exchangeKey), v.(*exchangeCounters)
		fn(key.tenant, key.exchange, c.in.Load(), c.out.Load())
		return true
	})
}
