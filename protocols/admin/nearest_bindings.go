package admin

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	publishing "github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

const (
	maxNearestBindings = 5
	// maxComparedKey limits the bytes of a message's key that are compared with each binding.
	maxComparedKey = 255
)

// nearestBindings returns the bindings with the most similar keys at the exchange where the route of a probe ends.
// They are among those that the listing of bindings shows the caller.
func (c *caller) nearestBindings(vhost string, p *publishing.Probe, x *publishing.Explanation) (nearest []api.RouteStep) {
	exchange, key := p.Exchange, p.Key
	if p.Name != "" {
		exchange, key = kernel.ExchangeTopic, p.Name
	}
	if len(x.Steps) > 0 {
		last := x.Steps[len(x.Steps)-1]
		if !last.ToExchange {
			return nil
		}
		exchange = last.Queue
	}

	rows := c.bindingsFrom(vhost, exchange)
	if exchange == kernel.ExchangeDefault {
		rows = c.defaultBindings(vhost)
	}

	key = kernel.KeyOfName(key[:min(len(key), maxComparedKey)])
	distances := make(map[string]int, len(rows))
	for _, b := range rows {
		distances[b.Key] = keyDistance(b.Key, key)
	}
	slices.SortFunc(rows, func(a, b bindingRow) int {
		return cmp.Or(cmp.Compare(distances[a.Key], distances[b.Key]), cmp.Compare(a.Key, b.Key), cmp.Compare(a.Queue, b.Queue))
	})

	for _, b := range rows[:min(len(rows), maxNearestBindings)] {
		nearest = append(nearest, describeStep(b.Binding, false))
	}
	return nearest
}

// keyDistance returns the length of the part in which a binding key differs from a routing key with dots, after each
// wildcard has taken the words at its place. For one typing error that is the edit distance, and it takes linear time.
func keyDistance(bindingKey, key string) int {
	levels, words := strings.Split(kernel.KeyOfName(bindingKey), "."), strings.Split(key, ".")
	for i := range min(len(levels), len(words)) {
		switch levels[i] {
		case "*", "+":
			levels[i] = words[i]
		case "#":
			levels[i] = strings.Join(words[i:], ".")
		}
	}

	a, b := strings.Join(levels, "."), key
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return max(len(a), len(b))
}
