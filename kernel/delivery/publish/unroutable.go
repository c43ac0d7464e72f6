package publish

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
)

// countUnroutable counts a message that matches no binding, also if an exchange log stores it. A logged exchange
// without any binding is meant only for the readers of its log, so its messages cause no warning.
func (p *Publisher) countUnroutable(table *routing.Table, route *resolvedRoute, exchange, key string) {
	if route.logs.logged > 0 {
		if _, bindings, _ := table.Exchange(exchange); bindings == 0 && exchange != kernel.ExchangeDefault {
			p.s.cfg.Discards.AddQuietly(kernel.DiscardUnroutable, 1)
			return
		}
	}

	p.s.cfg.Discards.Add(kernel.DiscardUnroutable, 1, kernel.DiscardSource{
		Tenant:   p.tenant.Name(),
		Exchange: exchange,
		Topic:    key,
	})
}

const (
	// unroutedInterval is the minimum time between two examples, because copying one allocates.
	unroutedInterval = time.Second
	// watchedPublishes is how many publishes keep their topic in search of an example; see unroutedExample.wanted.
	watchedPublishes = 1000
)

// Unrouted is an MQTT publish that has reached nobody.
type Unrouted struct {
	Tenant, Topic string
	Time          time.Time
}

// Unrouted returns a recent MQTT publish to this node that has reached nobody, or nil if there has been none.
// The caller must not modify it.
func (s *Service) Unrouted() *Unrouted { return s.unrouted.latest.Load() }

// unroutedExample keeps an Unrouted. It is safe for concurrent use.
type unroutedExample struct {
	latest atomic.Pointer[Unrouted]
	// Whether a persistent session wants a message is known only when the publish completes, and keeping the topic
	// until then allocates. So publishes keep their topic only after one has reached nobody. wanted is how many more do.
	wanted atomic.Int32
}

// note records a publish that has reached nobody. topic is empty if it is no longer known. note copies topic.
func (u *unroutedExample) note(tenant, topic string) {
	if latest := u.latest.Load(); latest != nil && time.Since(latest.Time) < unroutedInterval {
		return
	}
	if topic == "" {
		u.wanted.Store(watchedPublishes)
		return
	}
	u.wanted.Store(0)
	u.latest.Store(&Unrouted{Tenant: tenant, Topic: strings.Clone(topic), Time: time.Now()})
}

// wantsTopic reports whether a publish should keep its topic until it completes.
func (u *unroutedExample) wantsTopic() bool { return u.wanted.Load() > 0 && u.wanted.Add(-1) >= 0 }
