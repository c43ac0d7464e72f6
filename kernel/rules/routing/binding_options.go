package routing

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// Arguments of a binding from kernel.ExchangeTopic to a queue or Kafka topic.
const (
	argPartitionKey      = "x-partition-key"      // "client-id", "user" or "level:N"
	argPublisherIdentity = "x-publisher-identity" // bool
)

// KeySource selects the record key. A positive value is a level of the MQTT topic name,
// counted from 1.
type KeySource int

// The key sources that are not topic levels.
const (
	KeyUnchanged KeySource = -iota
	KeyClientID
	KeyUser
)

// Options say how a binding changes the records that it routes.
type Options struct {
	Key      KeySource
	Identity bool // add kernel.HeaderPublisherUser and kernel.HeaderPublisherClient
}

// TopicOptions are the options that apply to one topic of a Match.
type TopicOptions struct {
	Topic *Topic
	Options
}

// optionsOf parses the arguments of a binding. The error is CodeInvalid.
func optionsOf(b *kernel.Binding) (o Options, err error) {
	for _, a := range b.Arguments {
		var ok bool
		var want string
		switch a.Name {
		case argPartitionKey:
			text, _ := a.Value.(string)
			o.Key, ok = parseKeySource(text)
			want = "client-id, user or level:N, where the first level is 1"
		case argPublisherIdentity:
			o.Identity, ok = a.Value.(bool)
			want = "true or false"
		default:
			continue
		}
		if !ok {
			return Options{}, kernel.NewError(kernel.CodeInvalid, "binding argument '%s' must be %s", a.Name, want)
		}

		if b.Exchange != kernel.ExchangeTopic || b.ToExchange {
			return Options{}, kernel.NewError(kernel.CodeInvalid,
				"binding argument '%s' needs a binding from '%s' to a queue or topic", a.Name, kernel.ExchangeTopic)
		}
	}
	return o, nil
}

func parseKeySource(text string) (_ KeySource, ok bool) {
	switch text {
	case "client-id":
		return KeyClientID, true
	case "user":
		return KeyUser, true
	}
	digits, ok := strings.CutPrefix(text, "level:")
	level, err := strconv.ParseUint(digits, 10, 16)
	return KeySource(level), ok && err == nil && level > 0
}

// addOptions records the options of a matching binding. If several bindings lead to one topic, the identity is added if
// any of them asks for it, and the first binding that sets the key decides the key.
func (m *Match) addOptions(topic *Topic, o Options) {
	i := slices.IndexFunc(m.Options, func(t TopicOptions) bool { return t.Topic == topic })
	if i < 0 {
		m.Options = append(m.Options, TopicOptions{topic, o})
		return
	}
	merged := &m.Options[i]
	merged.Key, merged.Identity = cmp.Or(merged.Key, o.Key), merged.Identity || o.Identity
}

// RecordsIdentity reports whether a binding adds the publisher's identity to the records
// of a queue or Kafka topic.
func (t *Table) RecordsIdentity(name string) bool { return t.identified.Has(name) }

// countIdentity adjusts t.identified for a binding that is added (1) or removed (-1).
func (t *Table) countIdentity(b *kernel.Binding, delta int) {
	if o, _ := optionsOf(b); !o.Identity {
		return
	}
	if n, _ := t.identified.Get(b.Queue); n+delta > 0 {
		t.identified = t.identified.Put(b.Queue, n+delta)
	} else {
		t.identified = t.identified.Delete(b.Queue)
	}
}

// IsFilterBinding reports whether a binding's key is an MQTT topic filter: its source is
// kernel.ExchangeTopic, and the key is a valid filter with a "/" and no AMQP wildcard.
func IsFilterBinding(b *kernel.Binding) bool {
	if b.Exchange != kernel.ExchangeTopic || !kernel.KeyIsName(b.Key) || kernel.CheckFilter(b.Key) != nil {
		return false
	}
	for word := range strings.SplitSeq(b.Key, ".") {
		if word == keyGrammar.one || word == keyGrammar.rest {
			return false
		}
	}
	return true
}

// AsFilterBinding returns a binding to kernel.ExchangeTopic with its key written as an MQTT filter:
// "a.*" becomes "a/+". It matches the same routing keys, but not the topics with a dot in a level, nor
// through a leading wildcard those that start with "$". ok is false if there is no such filter.
func AsFilterBinding(b kernel.Binding) (_ kernel.Binding, ok bool) {
	if kernel.KeyIsName(b.Key) {
		return b, IsFilterBinding(&b)
	}
	if strings.Contains(b.Key, filterGrammar.one) {
		return b, false
	}

	words := strings.Split(b.Key, ".")
	if b.Key == keyGrammar.rest {
		words = []string{keyGrammar.one, keyGrammar.rest} // a filter binding has at least two levels
	}
	for i := range words {
		if words[i] == keyGrammar.one {
			words[i] = filterGrammar.one
		}
	}

	b.Key = strings.Join(words, "/")
	// A single word without a wildcard matches only the topic of that name.
	return b, IsFilterBinding(&b) || (b.Key != "" && !kernel.KeyIsName(b.Key) && !kernel.HasWildcard(b.Key))
}
