package routing

import (
	"slices"
	"strconv"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
)

// The patterns in kernel.Topic.Filters are MQTT topic filters with three extensions, none of
// which is valid in a filter.
const (
	// AnyDollar, as the first level, matches every first level that begins with $.
	AnyDollar = "$+"
	// ExactPrefix marks a pattern with wildcards that summarizes subscriptions without wildcards. For example,
	// "#=sensors/+" may stand for subscriptions to sensors/1 and sensors/2. A message that is written to a queue or
	// Kafka topic reaches only subscriptions without wildcards, so a pattern with wildcards matches such a message
	// only if the pattern has this prefix.
	ExactPrefix = "#="
	// OwnID, as a level, matches the client IDs whose sessions belong to the data group of the inbox topic. For
	// example, "dev/+id/#" stands for sessions that each subscribe to dev/ID/# with their own client ID. A pattern has
	// at most one such level. As the first level it matches nothing that begins with $.
	OwnID = "+id"
)

// ParsePattern returns an entry of kernel.Topic.Filters without ExactPrefix, and whether it stands
// for subscriptions without wildcards.
func ParsePattern(entry string) (pattern string, exact bool) {
	pattern, exact = strings.CutPrefix(entry, ExactPrefix)
	return pattern, exact || !kernel.HasWildcard(pattern)
}

// InboxTopic returns the name of the topic of kind kernel.Inbox in a data group.
func InboxTopic(group uint32) string { return "amq.inbox." + strconv.FormatUint(uint64(group), 10) }

// SetSessionGroups sets the function that returns the data group of a client ID's session. The function must be safe
// for concurrent use, and must always return the same group for an ID. If it is nil, which is the default, OwnID
// matches every value.
//
// groupOf and the table's inbox topics must come from the same catalog revision. The table may then be outdated
// without harm: if a split has moved a session since, the message goes to the inbox topic that had the session, whose
// kernel.Topic.Copies have grown, and so it is passed on to the copies. With newer inbox topics and older groups, the
// message would stay in a data group that the session has left.
func (t *Table) SetSessionGroups(groupOf func(clientID string) uint32) *Table {
	c := *t
	c.inboxes.groupOf = groupOf
	return &c
}

// inboxIndex finds the inbox topics of a tenant by their patterns. The zero value is empty.
type inboxIndex struct {
	topics  []*Topic
	all     trie[*inboxPattern]
	exact   trie[*inboxPattern]          // the patterns that stand for subscriptions without wildcards
	groupOf func(clientID string) uint32 // see Table.SetSessionGroups
}

// inboxPattern is an entry of an inbox topic's kernel.Topic.Filters.
type inboxPattern struct {
	topic   *Topic
	filter  string // the path in a trie: the entry without ExactPrefix, and with + in place of OwnID
	key     string // distinguishes the patterns that have the same filter
	exact   bool   // see ParsePattern
	idLevel int    // the index of the level OwnID, or -1
}

func newInboxPattern(topic *Topic, entry string) inboxPattern {
	filter, exact := ParsePattern(entry)
	levels := strings.Split(filter, "/")
	idLevel := slices.Index(levels, OwnID)
	if idLevel >= 0 {
		levels[idLevel] = "+"
	}

	return inboxPattern{
		topic:   topic,
		filter:  strings.Join(levels, "/"),
		key:     topic.Name + " " + entry,
		exact:   exact,
		idLevel: idLevel,
	}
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
		p := newInboxPattern(topic, entry)
		x.all = x.all.put(&filterGrammar, p.filter, p.key, &p)
		if p.exact {
			x.exact = x.exact.put(&filterGrammar, p.filter, p.key, &p)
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
		p := newInboxPattern(old, entry)
		x.all = x.all.delete(&filterGrammar, p.filter, p.key)
		if p.exact {
			x.exact = x.exact.delete(&filterGrammar, p.filter, p.key)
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

	found := func(p *inboxPattern) {
		if x.matchesOwnID(p, name.Name) {
			fn(p.topic)
		}
	}
	patterns.match(&filterGrammar, name.Name, found)
	if strings.HasPrefix(name.Name, "$") && patterns.root.words.Has(AnyDollar) {
		first, _, _ := strings.Cut(name.Name, "/")
		patterns.match(&filterGrammar, AnyDollar+name.Name[len(first):], found)
	}
}

// matchesOwnID reports whether a name that matches the filter of p also matches its level OwnID, if it has one.
func (x *inboxIndex) matchesOwnID(p *inboxPattern, name string) bool {
	if p.idLevel < 0 || x.groupOf == nil {
		return true
	}

	var clientID string
	for range p.idLevel + 1 {
		clientID, name, _ = strings.Cut(name, "/")
	}
	return x.groupOf(clientID) == p.topic.Location.Group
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
