package admin

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"hash/fnv"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/definitions"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
)

// bindingRow pairs a binding with its virtual host.
type bindingRow struct {
	vhost string
	kernel.Binding
}

// bindingInfo describes a binding.
type bindingInfo struct {
	Source          string         `json:"source"`
	VHost           string         `json:"vhost"`
	Destination     string         `json:"destination"`
	DestinationType string         `json:"destination_type"`
	RoutingKey      string         `json:"routing_key"`
	Arguments       map[string]any `json:"arguments"`
	PropertiesKey   string         `json:"properties_key"`
}

func (s *Server) bindingInfo(b *bindingRow) bindingInfo {
	info := bindingInfo{
		Source: b.Exchange, VHost: b.vhost, Destination: b.Queue, DestinationType: "queue", RoutingKey: b.Key,
		Arguments: fieldtable.ObjectOf(b.Arguments),
	}
	if b.ToExchange {
		info.DestinationType = "exchange"
	}
	info.PropertiesKey = propertiesKey(b.Key, info.Arguments)
	return info
}

// propertiesKey identifies a binding among those with the same source and destination. It
// is the routing key, followed by a hash of the arguments if there are any. The format is
// RabbitMQ's, but the hash function differs.
func propertiesKey(key string, args map[string]any) string {
	switch {
	case len(args) > 0:
		text, _ := json.Marshal(args) // sorts the keys; cannot fail for values decoded from JSON
		h := fnv.New64a()
		_, _ = h.Write(text) // never fails
		return escapeKey(key) + "~" + base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint64(nil, h.Sum64()))
	case key == "":
		return "~"
	default:
		return escapeKey(key)
	}
}

// escapeKey query-escapes a routing key as RabbitMQ does, including the "~" that separates
// it from the hash.
func escapeKey(key string) string { return strings.ReplaceAll(url.QueryEscape(key), "~", "%7E") }

// matchesPropertiesKey reports whether the path parameter given refers to propertiesKey.
// Like RabbitMQ, it also accepts an unescaped routing key.
func matchesPropertiesKey(given, propertiesKey string) bool {
	if given == propertiesKey {
		return true
	}
	key, args, more := strings.Cut(given, "~")
	plain, err := url.QueryUnescape(key)
	if err != nil || key == "" {
		return false
	}
	key = escapeKey(plain)
	if more {
		key += "~" + args
	}
	return key == propertiesKey
}

// writeBindings responds with rows, sorted.
func (c *call) writeBindings(rows []bindingRow) error {
	slices.SortFunc(rows, func(a, b bindingRow) int {
		return cmp.Or(cmp.Compare(a.vhost, b.vhost), cmp.Compare(a.Exchange, b.Exchange), cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.Key, b.Key))
	})
	return list(c, rows, func(b *bindingRow) string { return b.Exchange }, func(b *bindingRow) any { return c.s.bindingInfo(b) })
}

// allBindings returns the bindings of vhost, including those of the default exchange.
func (c *call) allBindings(vhost string) []bindingRow {
	rows := c.defaultBindings(vhost)
	for _, x := range c.s.status.Exchanges(vhost) {
		rows = append(rows, c.bindingsFrom(vhost, x.Name)...)
	}
	return rows
}

// bindingsFrom returns the bindings from an exchange other than the default exchange.
func (c *call) bindingsFrom(vhost, exchange string) (rows []bindingRow) {
	for _, b := range c.s.status.BindingsFrom(vhost, exchange) {
		rows = append(rows, bindingRow{vhost, b})
	}
	return rows
}

// defaultBindings returns the implicit bindings from the default exchange to each queue.
func (c *call) defaultBindings(vhost string) (rows []bindingRow) {
	for _, q := range c.s.status.Queues(vhost) {
		if q.Address.IsOwn() {
			rows = append(rows, defaultBinding(vhost, q.Address.Topic))
		}
	}
	return rows
}

func defaultBinding(vhost, queue string) bindingRow {
	return bindingRow{vhost, kernel.Binding{Queue: queue, Key: queue}}
}

// listBindings is GET /api/bindings.
func listBindings(c *call) error {
	var rows []bindingRow
	for _, vhost := range c.visibleVHosts() {
		rows = append(rows, c.allBindings(vhost)...)
	}
	return c.writeBindings(rows)
}

// listVHostBindings is GET /api/bindings/{vhost}.
func listVHostBindings(c *call) error { return c.writeBindings(c.allBindings(c.args[0])) }

// listSource is GET /api/exchanges/{vhost}/{name}/bindings/source.
func listSource(c *call) error {
	x, err := c.exchange()
	if err != nil {
		return err
	}
	if x.Name == kernel.ExchangeDefault {
		return c.writeBindings(c.defaultBindings(c.args[0]))
	}
	return c.writeBindings(c.bindingsFrom(c.args[0], x.Name))
}

// listDestination is GET /api/exchanges/{vhost}/{name}/bindings/destination.
func listDestination(c *call) error {
	x, err := c.exchange()
	if err != nil {
		return err
	}
	var rows []bindingRow
	for _, from := range c.s.status.Exchanges(c.args[0]) {
		for _, b := range c.bindingsFrom(c.args[0], from.Name) {
			if b.ToExchange && b.Queue == x.Name {
				rows = append(rows, b)
			}
		}
	}
	return c.writeBindings(rows)
}

// listQueueBindings is GET /api/queues/{vhost}/{name}/bindings.
func listQueueBindings(c *call) error {
	if _, err := c.queue(); err != nil {
		return err
	}
	return c.writeBindings(c.bindingsTo(c.args[0], c.args[1]))
}

// listTopicBindings is GET /api/topics/{vhost}/{name}/bindings.
func listTopicBindings(c *call) error {
	if t, ok := c.s.status.Topic(c.args[0], kernel.Plain, c.args[1]); !ok || t.Internal {
		return errNotFound
	}
	return c.writeBindings(c.bindingsTo(c.args[0], c.args[1]))
}

// bindingsTo returns the bindings to a queue.
func (c *call) bindingsTo(vhost, queue string) (rows []bindingRow) {
	if isShare(queue) {
		return nil // a share group reads its topic directly
	}
	rows = append(rows, defaultBinding(vhost, queue))
	for _, b := range c.s.status.BindingsOf(vhost, queue) {
		if !b.ToExchange {
			rows = append(rows, bindingRow{vhost, b})
		}
	}
	return rows
}

// bindingsBetween returns the bindings between the source and destination in the path.
// Both must exist.
func (c *call) bindingsBetween(toExchange bool) (rows []bindingRow, err error) {
	vhost := c.args[0]
	source := definitions.ExchangeName(c.args[1])
	target := c.args[2]
	if _, ok := c.s.status.Exchange(vhost, source); !ok {
		return nil, errNotFound
	}

	if toExchange {
		target = definitions.ExchangeName(target)
		if _, ok := c.s.status.Exchange(vhost, target); !ok {
			return nil, errNotFound
		}
		rows = c.bindingsFrom(vhost, source)
	} else {
		if _, ok := c.s.status.Queue(vhost, target); !ok {
			return nil, errNotFound
		}
		rows = c.bindingsTo(vhost, target)
	}
	return slices.DeleteFunc(rows, func(b bindingRow) bool {
		return b.ToExchange != toExchange || b.Exchange != source || b.Queue != target
	}), nil
}

// listBetween is GET /api/bindings/{vhost}/e/{source}/{q or e}/{target}.
func listBetween(toExchange bool) handler {
	return func(c *call) error {
		rows, err := c.bindingsBetween(toExchange)
		if err != nil {
			return err
		}
		return c.writeBindings(rows)
	}
}

// postBinding is POST /api/bindings/{vhost}/e/{source}/{q or e}/{target}.
func postBinding(toExchange bool) handler {
	return func(c *call) error {
		var body struct {
			Key       string            `json:"routing_key"`
			Arguments fieldtable.Object `json:"arguments"`
		}
		if err := c.read(&body); err != nil {
			return err
		}

		args, err := body.Arguments.Arguments()
		if err != nil {
			return err
		}

		b := kernel.Binding{
			Exchange: definitions.ExchangeName(c.args[1]), Queue: c.args[2], Key: body.Key, Arguments: args, ToExchange: toExchange,
		}
		if toExchange {
			b.Queue = definitions.ExchangeName(b.Queue)
		}

		err = c.withConn(c.args[0], func(conn *broker.Conn) error {
			b = conn.BindingFor(b)
			return conn.Bind(c.r.Context(), b)
		})
		if err != nil {
			return err
		}

		// It is relative to the request, as in RabbitMQ.
		c.w.Header().Set("Location", url.PathEscape(c.args[2])+"/"+url.PathEscape(propertiesKey(b.Key, body.Arguments)))
		c.writeStatus(http.StatusCreated)
		return nil
	}
}

// explainTopicKey is GET /api/topic-key.
func explainTopicKey(c *call) error {
	return c.writeJSON(broker.ExplainTopicKey(c.r.URL.Query().Get("key")))
}

// binding returns the binding named in the path.
func (c *call) binding(toExchange bool) (*bindingRow, error) {
	rows, err := c.bindingsBetween(toExchange)
	if err != nil {
		return nil, err
	}
	for i := range rows {
		if matchesPropertiesKey(c.args[3], c.s.bindingInfo(&rows[i]).PropertiesKey) {
			return &rows[i], nil
		}
	}
	return nil, errNotFound
}

// getBinding is GET /api/bindings/{vhost}/e/{source}/{q or e}/{target}/{key}.
func getBinding(toExchange bool) handler {
	return func(c *call) error {
		b, err := c.binding(toExchange)
		if err != nil {
			return err
		}
		return writeObject(c, c.s.bindingInfo(b))
	}
}

// deleteBinding is DELETE /api/bindings/{vhost}/e/{source}/{q or e}/{target}/{key}.
func deleteBinding(toExchange bool) handler {
	return func(c *call) error {
		b, err := c.binding(toExchange)
		if err != nil {
			return err
		}
		err = c.withConn(c.args[0], func(conn *broker.Conn) error { return conn.Unbind(c.r.Context(), b.Binding) })
		if err != nil {
			return err
		}
		return c.noContent()
	}
}
