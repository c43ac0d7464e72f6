package amqpmessage

import (
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// FromBroker converts a delivery from another broker to a record, which aliases p and body. That broker
// is trusted with the user-id property and the dead-letter headers.
func FromBroker(exchange, key string, p *Properties, body []byte) (*kernel.Record, error) {
	b := &Builder{}
	if err := b.Build(exchange, key, p, body, string(p.UserID)); err != nil {
		return nil, err
	}

	deaths := Deaths(p.Headers)
	if deaths == nil {
		return &b.Record, nil
	}

	b.Record.Headers = slices.DeleteFunc(b.Record.Headers, func(h kernel.Header) bool {
		return len(h.Key) > len(kernel.HeaderUser) && h.Key[:len(kernel.HeaderUser)] == kernel.HeaderUser &&
			kernel.IsDeathHeader(h.Key[len(kernel.HeaderUser):])
	})
	b.add(kernel.HeaderDeath, kernel.AppendDeaths(nil, deaths))

	for w := fieldtable.WalkTable(p.Headers); w.Next(); {
		if name := string(w.Name); w.Tag == 'S' && name != kernel.HeaderDeath && kernel.IsDeathHeader(name) {
			b.add(name, w.Value)
		}
	}
	return &b.Record, nil
}

// Deaths returns the x-death of a header table, or nil if it has no valid one.
func Deaths(table []byte) []kernel.Death {
	if !fieldtable.Has(table, kernel.HeaderDeath) {
		return nil
	}

	fields, err := fieldtable.Read(table)
	if err != nil {
		return nil
	}

	entries := fieldAs[fieldtable.Array](fields, kernel.HeaderDeath)
	var deaths []kernel.Death
	for _, entry := range entries[:min(len(entries), kernel.MaxDeaths)] {
		t, _ := entry.(fieldtable.Table)
		d := kernel.Death{
			Queue:  fieldAs[string](t, "queue"),
			Reason: kernel.DeathReason(fieldAs[string](t, "reason")),
			Count: max(fieldAs[int64](t, "count"),
				int64(fieldAs[int32](t, "count"))),
			Time:       int64(fieldAs[fieldtable.Timestamp](t, "time")),
			Exchange:   fieldAs[string](t, "exchange"),
			Expiration: fieldAs[string](t, "original-expiration"),
		}
		if d.Queue == "" {
			return nil
		}

		for _, key := range fieldAs[fieldtable.Array](t, "routing-keys") {
			if text, ok := key.(string); ok {
				d.RoutingKeys = append(d.RoutingKeys, text)
			}
		}
		deaths = append(deaths, d)
	}
	return deaths
}

// fieldAs returns the first field of that name, or the zero value if it is missing or has another type.
func fieldAs[T any](t fieldtable.Table, name string) (value T) {
	if i := slices.IndexFunc(t, func(f fieldtable.Field) bool { return f.Name == name }); i >= 0 {
		value, _ = t[i].Value.(T)
	}
	return value
}
