package routing

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func inboxTopic(group uint32, filters ...string) *Topic {
	return &Topic{
		Topic: &kernel.Topic{ID: kernel.TopicID{byte(group)}, Name: InboxTopic(group), Kind: kernel.Inbox, Filters: filters},
	}
}

// writeOnly may write to queues, but may not publish to MQTT topics.
type writeOnly struct{ Sender }

func (writeOnly) DeniedExchange(string) bool { return false }
func (writeOnly) MayWrite(string) bool       { return true }
func (writeOnly) MayPublish(string) bool     { return false }
func (writeOnly) MayUseKey(string) bool      { return false }
func (writeOnly) RulesAllow(string) bool     { return true }

func (writeOnly) DeniedAsKey(string) bool { return false }

func (writeOnly) DeniedQueue(string) bool { return false }

func TestRouteToInboxes(t *testing.T) {
	table := New("/").PutTopic(inboxTopic(1, "#")).PutTopic(inboxTopic(2, ExactPrefix+"dev/+", "hidden", "jobs", AnyDollar+"/#"))
	for i, queue := range []*kernel.Topic{{Name: "jobs"}, {Name: "hidden", Isolated: true}} {
		queue.ID = kernel.TopicID{9, byte(i)}
		table = table.PutTopic(&Topic{Topic: queue})
		table, _ = table.Bind(kernel.Binding{Exchange: kernel.ExchangeDirect, Queue: queue.Name, Key: queue.Name})
	}

	type names = []kernel.InboxName
	for _, tc := range []struct {
		name, exchange string
		msg            Message
		groups         []byte
		names          names
	}{
		{"key", kernel.ExchangeTopic, Message{Key: "dev.1"}, []byte{1, 2}, names{{Name: "dev/1"}}},
		{"several keys", kernel.ExchangeTopic, Message{Key: "a", More: []string{"b", "a"}},
			[]byte{1}, names{{Name: "a"}, {Name: "b"}}},
		{"forbidden key", kernel.ExchangeTopic, Message{Key: "dev.1", Sender: writeOnly{}}, nil, nil},
		{"queue", "", Message{Key: "dev/1"}, []byte{2}, names{{Name: "dev/1", Plain: true}}},
		{"queue without an exact subscription", "", Message{Key: "orders"}, nil, nil},
		{"queue with a forbidden name", "", Message{Key: "jobs", Sender: writeOnly{}}, nil, nil},
		{"bound queue", kernel.ExchangeDirect, Message{Key: "jobs"}, []byte{2}, names{{Name: "jobs", Plain: true}}},
		{"isolated queue", kernel.ExchangeDirect, Message{Key: "hidden"}, nil, nil},
		{"dollar", kernel.ExchangeTopic, Message{Key: "$app.x"}, []byte{2}, names{{Name: "$app/x"}}},
		{"system", kernel.ExchangeTopic, Message{Key: "$SYS.x", System: true}, []byte{2}, names{{Name: "$SYS/x"}}},
		{"forged", kernel.ExchangeTopic, Message{Key: "$SYS.x"}, nil, nil},
	} {
		var m Match
		table.Route(&m, tc.exchange, &tc.msg)
		var groups []byte
		for _, topic := range m.Inboxes {
			groups = append(groups, topic.ID[0])
		}
		slices.Sort(groups)

		if !slices.Equal(groups, tc.groups) || !slices.Equal(m.Names, tc.names) {
			t.Errorf("%s: got the inboxes %v with the names %v, want %v with %v", tc.name, groups, m.Names, tc.groups, tc.names)
		}
	}
}

func TestInboxFiltersAreReplaced(t *testing.T) {
	first := New("/").PutTopic(inboxTopic(1, "a/#"))
	second := first.PutTopic(inboxTopic(1, "b/#"))
	dropped := second.DropTopic(kernel.TopicID{1})
	for i, tc := range []struct {
		table *Table
		a, b  int
	}{{first, 1, 0}, {second, 0, 1}, {dropped, 0, 0}} {
		a, b := len(tc.table.Name("a").Inboxes), len(tc.table.Name("b").Inboxes)
		if a != tc.a || b != tc.b || tc.table.Len() != 0 {
			t.Errorf("table %d: a and b find %d and %d inboxes, and Len is %d; want %d, %d and 0",
				i, a, b, tc.table.Len(), tc.a, tc.b)
		}
	}
}
