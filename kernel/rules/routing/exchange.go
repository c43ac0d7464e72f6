package routing

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/pmap"
)

// edge is an immutable binding with precomputed match data.
type edge struct {
	kernel.Binding
	match   *pattern // headers
	seed    uint64   // consistent hash
	weight  uint32
	options Options
	author  Author // see BindAs
}

func newEdge(kind kernel.ExchangeType, b kernel.Binding) *edge {
	e := &edge{Binding: b}
	switch kind {
	case kernel.Headers:
		e.match, _ = newPattern(b.Arguments) // checked by CheckBinding
	case kernel.Topics:
		e.options, _ = optionsOf(&b) // checked by CheckBinding
	case kernel.ConsistentHash:
		n, _ := weightOf(b.Key)
		e.seed, e.weight = hashText(target(&b)), uint32(n)
	}
	return e
}

// bucket holds the bindings that match together, by bindingID.
type bucket = pmap.Map[*edge]

// exchange is an immutable exchange with its bindings. The exchange's type decides which of the fields all, keys,
// topics and filters hold the bindings.
type exchange struct {
	kernel.Exchange
	kind      kernel.ExchangeType // RoutingType
	alternate Alternate
	log       *ExchangeLog // may be nil
	count     int
	all       bucket           // of types that look at all bindings
	keys      pmap.Map[bucket] // direct, by key
	topics    trie[*edge]      // topic, by pattern
	filters   trie[*edge]      // kernel.ExchangeTopic, by MQTT filter
	picks     *picks           // of dynamic types; rebuilt with every change of the bindings
}

// dynamic reports whether an exchange type routes by more than the key, so that its routes cannot be cached by key.
func dynamic(kind kernel.ExchangeType) bool {
	switch kind {
	case kernel.Headers, kernel.ConsistentHash, kernel.ModulusHash, kernel.Random, kernel.LocalRandom:
		return true
	}
	return false
}

func (e *exchange) bind(b *edge) *exchange {
	c, id := *e, bindingID(&b.Binding)
	c.count++
	switch e.kind {
	case kernel.Topics:
		if IsFilterBinding(&b.Binding) {
			c.filters = c.filters.put(&filterGrammar, b.Key, id, b)
		} else {
			c.topics = c.topics.put(&keyGrammar, b.Key, id, b)
		}
	case kernel.Direct:
		same, _ := c.keys.Get(b.Key)
		c.keys = c.keys.Put(b.Key, same.Put(id, b))
	default:
		c.all = c.all.Put(id, b)
		c.picks = &picks{}
	}
	return &c
}

func (e *exchange) unbind(b *kernel.Binding) *exchange {
	c, id := *e, bindingID(b)
	c.count--
	switch e.kind {
	case kernel.Topics:
		if IsFilterBinding(b) {
			c.filters = c.filters.delete(&filterGrammar, b.Key, id)
		} else {
			c.topics = c.topics.delete(&keyGrammar, b.Key, id)
		}
	case kernel.Direct:
		same, _ := c.keys.Get(b.Key)
		same = same.Delete(id)
		if same.Len() == 0 {
			c.keys = c.keys.Delete(b.Key)
		} else {
			c.keys = c.keys.Put(b.Key, same)
		}
	default:
		c.all = c.all.Delete(id)
		c.picks = &picks{}
	}
	return &c
}

// match calls fn for every binding that a message matches. It returns false if the exchange needs the whole message and
// msg has only the keys.
func (e *exchange) match(msg *Message, fn func(*edge)) (known bool) {
	switch e.kind {
	case kernel.Fanout:
		e.all.Each(fn)
	case kernel.Topics:
		for i := range msg.keys() {
			e.topics.match(&keyGrammar, msg.key(i), fn)
			if e.filters.root == nil {
				continue
			}
			if name, ok := msg.topicName(i); ok {
				e.filters.match(&filterGrammar, name, fn)
			}
		}
	case kernel.Direct:
		for i := range msg.keys() {
			same, _ := e.keys.Get(msg.key(i))
			same.Each(fn)
		}
	default:
		if msg.Record == nil {
			return false
		}
		e.pick(msg, fn)
	}
	return true
}

// each calls fn for every binding.
func (e *exchange) each(fn func(*edge)) {
	e.all.Each(fn)
	e.keys.Each(func(same bucket) { same.Each(fn) })
	if e.topics.root != nil {
		e.topics.root.each(fn)
	}
	if e.filters.root != nil {
		e.filters.root.each(fn)
	}
}

// each calls fn for every value at or below the node.
func (n *node[V]) each(fn func(V)) {
	n.values.Each(fn)
	n.words.Each(func(c *node[V]) { c.each(fn) })
	if n.one != nil {
		n.one.each(fn)
	}
	if n.rest != nil {
		n.rest.each(fn)
	}
}

// CheckExchange returns CodeInvalid if the type is unknown or an argument does
// not fit it.
func CheckExchange(x *kernel.Exchange) error {
	bad := func(format string, args ...any) error {
		return kernel.Errorf(kernel.CodeInvalid, "exchange", x.Name, format, args...)
	}
	kind := x.RoutingType()
	switch kind {
	case kernel.Direct, kernel.Fanout, kernel.Topics:
	default:
		if !dynamic(kind) && x.Type == kernel.Delayed {
			return bad("Invalid argument, '%s' must be an existing exchange type", kernel.ArgDelayedType)
		}
		if !dynamic(kind) {
			return bad("unknown exchange type '%s'", x.Type)
		}
	}

	hashed := 0
	for _, a := range x.Arguments {
		text, ok := a.Value.(string)
		switch a.Name {
		case kernel.ArgAlternate:
		case kernel.ArgHashHeader, kernel.ArgHashProperty:
			if kind != kernel.ConsistentHash {
				continue
			}
			hashed++
			if _, known := hashProperties[text]; ok && !known && a.Name == kernel.ArgHashProperty {
				return bad("Unsupported property: %s", text)
			}
		default:
			continue // stored, but has no effect
		}

		if !ok || (text == "" && a.Name == kernel.ArgHashProperty) { // an empty alternate exchange routes nowhere
			return bad("argument '%s' of exchange '%s' must be a string", a.Name, x.Name)
		}
	}

	if hashed > 1 {
		return bad("hash-header and hash-property are mutually exclusive")
	}
	return nil
}

// CheckBinding returns CodeInvalid if a binding's key or arguments mean nothing
// to an exchange of that type.
func CheckBinding(kind kernel.ExchangeType, b *kernel.Binding) error {
	if _, err := optionsOf(b); err != nil {
		return err
	}

	switch kind {
	case kernel.Headers:
		_, err := newPattern(b.Arguments)
		return err
	case kernel.ConsistentHash:
		switch n, ok := weightOf(b.Key); {
		case !ok:
			return kernel.NewError(kernel.CodeInvalid, "The binding key must be an integer: %q", b.Key)
		case n < 1:
			return kernel.NewError(kernel.CodeInvalid, "The binding key must be greater than 0")
		}
	case kernel.LocalRandom:
		if b.Key != "" || b.ToExchange {
			return kernel.NewError(kernel.CodeInvalid, "bindings of a '%s' exchange must target a queue and have no key", kind)
		}
	}
	return nil
}
