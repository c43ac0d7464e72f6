package routing

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// The patterns in kernel.Topic.Filters are MQTT topic filters with two extensions, neither of
// which is valid in a filter.
const (
	// AnyDollar, as the first level, matches every first level that begins with $.
	AnyDollar = "$+"
	// ExactPrefix marks a pattern with wildcards that summarizes subscriptions without wildcards. For example,
	// "#=sensors/+" may stand for subscriptions to sensors/1 and sensors/2. A message that is written to a queue or
	// Kafka topic reaches only subscriptions without wildcards, so a pattern with wildcards matches such a message
	// only if the pattern has this prefix.
	ExactPrefix = "#="
)

// ParsePattern returns an entry of kernel.Topic.Filters without ExactPrefix, and whether it stands
// for subscriptions without wildcards.
func ParsePattern(entry string) (pattern string, exact bool) {
	pattern, exact = strings.CutPrefix(entry, ExactPrefix)
	return pattern, exact || !kernel.HasWildcard(pattern)
}

// InboxTopic returns the name of the topic of kind kernel.Inbox in a data group.
func InboxTopic(group uint32) string { return "amq.inbox." + strconv.FormatUint(uint64(group), 10) }

// inboxIndex finds the inbox topics of a tenant by their patterns. The zero value is empty.
type inboxIndex struct {
	topics []*Topic
	all    trie[*Topic]
	exact  trie[*Topic] // the patterns that stand for subscriptions without wildcards
}

func (x inboxIndex) get(name string) (*Topic, bool) {
	for _, topic := range x.topics {
		if topic.Name == name {
			return topic, true
		}
	}
	return nil, false
}

func (x inboxIndex) put(topic *Topic) inboxIndex {
	x = x.delete(topic.Name)
	x.topics = append(slices.Clip(x.topics), topic)
	for _, entry := range topic.Filters {
		pattern, exact := ParsePattern(entry)
		x.all = x.all.put(&filterGrammar, pattern, topic.Name, topic)
		if exact {
			x.exact = x.exact.put(&filterGrammar, pattern, topic.Name, topic)
		}
	}
	return x
}

func (x inboxIndex) delete(name string) inboxIndex {
	old, ok := x.get(name)
	if !ok {
		return x
	}
	x.topics = slices.DeleteFunc(slices.Clone(x.topics), func(t *Topic) bool { return t == old })
	for _, entry := range old.Filters {
		pattern, exact := ParsePattern(entry)
		x.all = x.all.delete(&filterGrammar, pattern, name)
		if exact {
			x.exact = x.exact.delete(&filterGrammar, pattern, name)
		}
	}
	return x
}

// match calls fn at least once for each inbox topic with a pattern that matches name.
func (x *inboxIndex) match(name kernel.InboxName, fn func(*Topic)) {
	patterns := x.all
	if name.Plain {
		patterns = x.exact
	}
	if patterns.root == nil {
		return
	}
	patterns.match(&filterGrammar, name.Name, fn)
	if strings.HasPrefix(name.Name, "$") && patterns.root.words.Has(AnyDollar) {
		first, _, _ := strings.Cut(name.Name, "/")
		patterns.match(&filterGrammar, AnyDollar+name.Name[len(first):], fn)
	}
}

// has reports whether match finds a topic.
func (x *inboxIndex) has(name kernel.InboxName) (found bool) {
	x.match(name, func(*Topic) { found = true })
	return found
}

// addInboxes adds the inbox topics whose sessions may subscribe to a name.
func (t *Table) addInboxes(m *Match, name kernel.InboxName) {
	found := false
	t.inboxes.match(name, func(topic *Topic) {
		found = true
		if !slices.Contains(m.Inboxes, topic) {
			m.Inboxes = append(m.Inboxes, topic)
		}
	})
	if found && m.names.add(name) {
		m.Names = append(m.Names, name)
	}
}
