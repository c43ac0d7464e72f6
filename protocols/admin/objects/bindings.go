package objects

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"net/url"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/rules/fieldtable"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/definitions"
	"github.com/trivium-mq/trivium/protocols/admin/match"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// bindingRow pairs a binding with its virtual host.
type bindingRow struct {
	vhost           string
	*kernel.Binding // may belong to the routing table, and must not be changed
}

func bindingInfo(s *request.Backend, b *bindingRow) api.Binding {
	info := api.Binding{
		Source:          b.Exchange,
		VHost:           b.vhost,
		Destination:     b.Queue,
		DestinationType: "queue",
		RoutingKey:      b.Key,
		Arguments:       fieldtable.ObjectOf(b.Arguments),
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

// sortedBindings returns rows as a sorted list response.
func sortedBindings(c *request.Caller, rows []bindingRow) *rest.Rows[api.Binding] {
	return rest.Listing[bindingRow, api.Binding]{
		All:   rows,
		Order: compareBindings,
		Name:  func(b *bindingRow) string { return b.Exchange },
		Show:  func(b *bindingRow) api.Binding { return bindingInfo(c.Backend, b) },
	}.Rows()
}

// compareBindings orders bindings by tenant, source, destination and key. No two are equal, so pages do not overlap.
func compareBindings(a, b bindingRow) int {
	switch {
	case a.vhost != b.vhost:
		return strings.Compare(a.vhost, b.vhost)
	case a.Exchange != b.Exchange:
		return strings.Compare(a.Exchange, b.Exchange)
	case a.Queue != b.Queue:
		return strings.Compare(a.Queue, b.Queue)
	case a.Key != b.Key:
		return strings.Compare(a.Key, b.Key)
	case a.ToExchange == b.ToExchange:
		return slices.CompareFunc(a.Arguments, b.Arguments, compareArguments)
	case a.ToExchange:
		return 1
	}
	return -1
}

func compareArguments(a, b kernel.Argument) int {
	if a.Name != b.Name {
		return strings.Compare(a.Name, b.Name)
	}

	x, xIsText := a.Value.(string)
	y, yIsText := b.Value.(string)
	switch {
	case xIsText && yIsText:
		return strings.Compare(x, y)
	case xIsText:
		return -1
	case yIsText:
		return 1
	}
	return strings.Compare(fmt.Sprintf("%T %[1]v", a.Value), fmt.Sprintf("%T %[1]v", b.Value))
}

// appendBindings appends the bindings of vhost to rows, including those of the default exchange.
func appendBindings(c *request.Caller, rows []bindingRow, vhost string) []bindingRow {
	implicit, declared := defaultBindings(c, vhost), c.Status.Bindings(vhost)
	rows = append(slices.Grow(rows, len(implicit)+len(declared)), implicit...)
	for _, b := range declared {
		rows = append(rows, bindingRow{vhost, b})
	}
	return rows
}

// bindingsFrom returns the bindings from an exchange other than the default exchange.
func bindingsFrom(c *request.Caller, vhost, exchange string) (rows []bindingRow) {
	c.Status.EachBindingFrom(vhost, exchange, func(b *kernel.Binding) { rows = append(rows, bindingRow{vhost, b}) })
	return rows
}

// defaultBindings returns the implicit bindings from the default exchange to each queue.
func defaultBindings(c *request.Caller, vhost string) (rows []bindingRow) {
	for _, q := range c.Status.Queues(vhost) {
		if q.Address.IsOwn() {
			rows = append(rows, defaultBinding(vhost, q.Address.Topic))
		}
	}
	return rows
}

func defaultBinding(vhost, queue string) bindingRow {
	return bindingRow{vhost, &kernel.Binding{Queue: queue, Key: queue}}
}

func listBindings(c *request.Caller, req *api.TenantPath) (*rest.Rows[api.Binding], error) {
	var rows []bindingRow
	for _, vhost := range c.SelectedVHosts(req.VHost) {
		rows = appendBindings(c, rows, vhost)
	}
	return sortedBindings(c, rows), nil
}

func listSource(c *request.Caller, req *api.ObjectPath) (*rest.Rows[api.Binding], error) {
	x, err := exchange(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	if x.Name == kernel.ExchangeDefault {
		return sortedBindings(c, defaultBindings(c, req.VHost)), nil
	}
	return sortedBindings(c, bindingsFrom(c, req.VHost, x.Name)), nil
}

func listDestination(c *request.Caller, req *api.ObjectPath) (*rest.Rows[api.Binding], error) {
	x, err := exchange(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	var rows []bindingRow
	for _, from := range c.Status.Exchanges(req.VHost) {
		for _, b := range bindingsFrom(c, req.VHost, from.Name) {
			if b.ToExchange && b.Queue == x.Name {
				rows = append(rows, b)
			}
		}
	}
	return sortedBindings(c, rows), nil
}

func listQueueBindings(c *request.Caller, req *api.ObjectPath) (*rest.Rows[api.Binding], error) {
	if _, err := queue(c, req.VHost, req.Name); err != nil {
		return nil, err
	}
	return sortedBindings(c, bindingsTo(c, req.VHost, req.Name)), nil
}

func listTopicBindings(c *request.Caller, req *api.ObjectPath) (*rest.Rows[api.Binding], error) {
	if t, ok := c.Status.Topic(req.VHost, kernel.Plain, req.Name); !ok || t.Internal {
		return nil, rest.ErrNotFound
	}
	return sortedBindings(c, bindingsTo(c, req.VHost, req.Name)), nil
}

// bindingsTo returns the bindings to a queue.
func bindingsTo(c *request.Caller, vhost, queue string) (rows []bindingRow) {
	if isShare(queue) {
		return nil // a share group reads its topic directly
	}
	rows = append(rows, defaultBinding(vhost, queue))
	for _, b := range c.Status.BindingsOf(vhost, queue) {
		if !b.ToExchange {
			rows = append(rows, bindingRow{vhost, &b})
		}
	}
	return rows
}

// bindingsBetween returns the bindings between the source and destination in the path.
// Both must exist.
func bindingsBetween(c *request.Caller, path api.BindingsPath, toExchange bool) (rows []bindingRow, err error) {
	vhost := path.VHost
	source := definitions.ExchangeName(path.Source)
	target := path.Destination
	if _, ok := c.Status.Exchange(vhost, source); !ok {
		return nil, rest.ErrNotFound
	}

	if toExchange {
		target = definitions.ExchangeName(target)
		if _, ok := c.Status.Exchange(vhost, target); !ok {
			return nil, rest.ErrNotFound
		}
		rows = bindingsFrom(c, vhost, source)
	} else {
		if _, ok := c.Status.Queue(vhost, target); !ok {
			return nil, rest.ErrNotFound
		}
		rows = bindingsTo(c, vhost, target)
	}
	return slices.DeleteFunc(rows, func(b bindingRow) bool {
		return b.ToExchange != toExchange || b.Exchange != source || b.Queue != target
	}), nil
}

func listBetween(toExchange bool) request.Handler[api.BindingsPath, *rest.Rows[api.Binding]] {
	return func(c *request.Caller, req *api.BindingsPath) (*rest.Rows[api.Binding], error) {
		rows, err := bindingsBetween(c, *req, toExchange)
		if err != nil {
			return nil, err
		}
		return sortedBindings(c, rows), nil
	}
}

func postBinding(toExchange bool) request.Handler[api.BindRequest, api.NoContent] {
	return func(c *request.Caller, req *api.BindRequest) (api.NoContent, error) {
		args, err := req.Body.Arguments.Arguments()
		if err != nil {
			return api.NoContent{}, err
		}

		b := kernel.Binding{
			Exchange:   definitions.ExchangeName(req.Source),
			Queue:      req.Destination,
			Key:        req.Body.Key,
			Arguments:  args,
			ToExchange: toExchange,
		}
		if toExchange {
			b.Queue = definitions.ExchangeName(b.Queue)
		}

		err = c.WithConn(req.VHost, func(conn *broker.Conn) error {
			b = conn.BindingFor(b)
			return conn.Bind(c.Ctx, b)
		})
		if err != nil {
			return api.NoContent{}, err
		}

		// The location is relative to the request's path, as in RabbitMQ.
		c.Header().Set("Location", url.PathEscape(req.Destination)+"/"+url.PathEscape(propertiesKey(b.Key, req.Body.Arguments)))

		return api.NoContent{}, nil
	}
}

func explainTopicKey(c *request.Caller, req *api.TopicKeyRequest) (*api.KeyExplanation, error) {
	return new(match.ExplainTopicKey(req.Key)), nil
}

// binding returns the binding named in the path.
func binding(c *request.Caller, path *api.BindingPath, toExchange bool) (*bindingRow, error) {
	rows, err := bindingsBetween(c, path.BindingsPath, toExchange)
	if err != nil {
		return nil, err
	}
	for i := range rows {
		if matchesPropertiesKey(path.Key, bindingInfo(c.Backend, &rows[i]).PropertiesKey) {
			return &rows[i], nil
		}
	}
	return nil, rest.ErrNotFound
}

func getBinding(toExchange bool) request.Handler[api.BindingPath, *api.Binding] {
	return func(c *request.Caller, req *api.BindingPath) (*api.Binding, error) {
		b, err := binding(c, req, toExchange)
		if err != nil {
			return nil, err
		}
		return new(bindingInfo(c.Backend, b)), nil
	}
}

func deleteBinding(toExchange bool) request.Handler[api.BindingPath, api.NoContent] {
	return func(c *request.Caller, req *api.BindingPath) (api.NoContent, error) {
		b, err := binding(c, req, toExchange)
		if err != nil {
			return api.NoContent{}, err
		}
		err = c.WithConn(req.VHost, func(conn *broker.Conn) error { return conn.Unbind(c.Ctx, *b.Binding) })
		return api.NoContent{}, err
	}
}
