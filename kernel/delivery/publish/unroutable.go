package publish

import (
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
