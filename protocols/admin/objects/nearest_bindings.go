package objects

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	publishing "github.com/trivium-mq/trivium/kernel/delivery/publish"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
)

const (
	maxNearestBindings = 5
	// maxComparedKey limits the bytes of a message's key that are compared with each binding.
	maxComparedKey = 255
)

// nearestBindings returns the bindings with the most similar keys at the exchange where the route of a probe ends.
// They are among those that the listing of bindings shows the caller.
func nearestBindings(c *request.Caller, vhost string, p *publishing.Probe, x *publishing.Explanation) (nearest []api.RouteStep) {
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

	ranking := keyRanking{key: kernel.KeyOfName(key[:min(len(key), maxComparedKey)])}
	if exchange == kernel.ExchangeDefault {
		for _, b := range defaultBindings(c, vhost) {
			ranking.add(b.Binding)
		}
	} else {
		c.Status.EachBindingFrom(vhost, exchange, ranking.add)
	}

	for _, b := range ranking.best {
		nearest = append(nearest, describeStep(*b.Binding, false))
	}
	return nearest
}

// keyRanking keeps the maxNearestBindings bindings whose keys are most similar to a routing key with dots.
type keyRanking struct {
	key  string
	best []rankedBinding // the nearest first
}

type rankedBinding struct {
	*kernel.Binding
	distance int
}

func (r *keyRanking) add(b *kernel.Binding) {
	next := rankedBinding{b, keyDistance(b.Key, r.key)}
	at := len(r.best)
	for at > 0 && next.precedes(r.best[at-1]) {
		at--
	}
	if at < maxNearestBindings {
		r.best = slices.Insert(r.best[:min(len(r.best), maxNearestBindings-1)], at, next)
	}
}

func (b rankedBinding) precedes(other rankedBinding) bool {
	if b.distance != other.distance {
		return b.distance < other.distance
	}
	return cmp.Or(strings.Compare(b.Key, other.Key), strings.Compare(b.Queue, other.Queue)) < 0
}

// keyDistance returns the length of the part in which a binding key differs from a routing key with dots, after each
// wildcard has taken the words at its place. For one typing error that is the edit distance, and it takes linear time.
func keyDistance(bindingKey, key string) int {
	var buffer [maxComparedKey]byte
	a, b := fillWildcards(buffer[:0], kernel.KeyOfName(bindingKey), key), key
	for len(a) > 0 && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for len(a) > 0 && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	return max(len(a), len(b))
}

// fillWildcards appends a binding key to filled, with the words of a routing key in place of its wildcards. Both have dots.
func fillWildcards(filled []byte, bindingKey, key string) []byte {
	hasWords := true
	for level := range strings.SplitSeq(bindingKey, ".") {
		word, later, hasMore := strings.Cut(key, ".")
		switch {
		case hasWords && (level == "*" || level == "+"):
			level = word
		case hasWords && level == "#":
			level = key
		}
		filled = append(append(filled, level...), '.')
		key, hasWords = later, hasMore
	}
	return filled[:len(filled)-1]
}
