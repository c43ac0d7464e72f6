package metacache

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// commit applies a command to the view's catalog and the view. It reports whether the catalog
// accepted the command.
func commit(v *View, ops ...catalog.Op) bool {
	after, res, err := v.State().Apply(ops)
	if err == nil {
		v.Apply(v.State(), after, res.Changes)
	}
	return err == nil
}

func dump(v *View) string {
	var b strings.Builder
	for _, t := range v.Tenants() {
		table := t.Table()
		fmt.Fprintln(&b, t.Name(), t.Home(), t.Created(), table.Len(), table.Queues(),
			table.Provisional(), table.Bindings(), t.Account().Held(account.Catalog))
		v.State().TopicsOf(t.Name(), func(topic *kernel.Topic) {
			rt, _ := table.TopicByID(topic.ID)
			fmt.Fprintf(&b, "%p %d %v\n", rt.Topic, rt.Created, rt.Subscribed)
		})

		table.Exchanges(func(x kernel.Exchange) {
			var bindings []string
			for _, binding := range table.BindingsFrom(x.Name) {
				bindings = append(bindings, fmt.Sprint(binding))
			}
			slices.Sort(bindings)
			fmt.Fprintln(&b, bindings)

			var m routing.Match
			table.Route(&m, x.Name, &routing.Message{Key: "k"}) // shows the alternate exchange
			fmt.Fprintln(&b, x, len(m.Topics))
		})

		t.Routes().Each(func(g *catalog.ShareGroup) { fmt.Fprintln(&b, g.Address, g.Created) })
		fmt.Fprintf(&b, "%p\n", t.Policies().Exchange("x"))
	}
	return b.String()
}

// drawCommand returns a command that a broker could commit in state s.
func drawCommand(t *rapid.T, s *catalog.State) []catalog.Op {
	pick := func(label string, values ...string) string { return rapid.SampledFrom(values).Draw(t, label) }
	flag := func(label string) bool { return rapid.Bool().Draw(t, label) }
	tenant := pick("tenant", "/", "/", "/", "other")
	name := pick("topic", "a", "b")
	exchange := pick("exchange", "x", "y")
	if _, ok := s.Tenant(tenant); !ok {
		return []catalog.Op{SetCreated(tenant, s.Revision()+1), catalog.PutTenant{Tenant: kernel.Tenant{Name: tenant}}}
	}
	kind := rapid.SampledFrom([]kernel.TopicKind{kernel.Plain, kernel.Plain, kernel.Linked}).Draw(t, "kind")
	topic := kernel.Topic{
		ID:         kernel.TopicID{byte(s.Revision()), byte(s.Revision() >> 8)},
		Tenant:     tenant,
		Name:       name,
		Kind:       kind,
		Partitions: 1,
	}

	if old, ok := s.Topic(tenant, kind, name); ok {
		topic.ID, topic.Location = old.ID, old.Location
	} else if flag("volatile") {
		s.Processes(func(id kernel.ProcessID, _ string) { topic.Location.Process = id })
	}

	if flag("provisional") {
		topic.ExpiresAt = time.UnixMilli(1)
	} else if flag("declared") {
		topic.Queue = &kernel.Queue{}
	}

	group := pick("group", name, "g", "h", "$route/"+name+fmt.Sprint(kind))
	binding := catalog.Binding{
		Tenant:  tenant,
		Binding: kernel.Binding{Exchange: exchange, Queue: name, Key: pick("key", "k", "other")},
	}

	if flag("to exchange") {
		binding.Queue, binding.ToExchange = pick("destination", "x", "y"), true
	}
	recreated := topic
	recreated.ID = kernel.TopicID{byte(s.Revision()), byte(s.Revision() >> 8), 1}
	putGroup := catalog.PutShareGroup{Group: catalog.ShareGroup{
		Address: kernel.ShareGroupAddress{
			Tenant: tenant,
			Kind:   kind,
			Group:  group,
			Topic:  name,
		},
		Topic: topic.ID,
		Auto:  flag("auto"),
	}}

	putExchange := catalog.PutExchange{
		Exchange: kernel.Exchange{Tenant: tenant, Name: exchange, Type: kernel.Direct, AutoDelete: exchange == "y"},
	}
	return rapid.SampledFrom([][]catalog.Op{
		{catalog.PutTopic{Topic: topic}},
		{catalog.PutTopic{Topic: topic}, putGroup},
		{catalog.DropTopic{ID: topic.ID}},
		{catalog.DropTopic{ID: topic.ID}, catalog.PutTopic{Topic: recreated}},
		{catalog.DropShareGroup{Topic: topic.ID, Group: group}},
		{catalog.PutHolder{Topic: topic.ID, Group: group, Holder: "c"}},
		{catalog.DropHolder{Topic: topic.ID, Group: group, Holder: "c"}},
		{putExchange, catalog.PutBinding{Binding: binding}},
		{catalog.DropExchange{Tenant: tenant, Name: exchange}},
		{catalog.DropBinding{Binding: binding}},
		{catalog.PutPolicy{Policy: kernel.Policy{
			Tenant:     tenant,
			Name:       "p",
			ApplyTo:    kernel.PolicyAll,
			Definition: []kernel.Argument{{Name: "alternate-exchange", Value: exchange}},
		}}},
		{catalog.DropPolicy{Tenant: tenant, Name: "p"}},
		{catalog.RegisterProcess{Node: "n"}},
		{catalog.DropTenant{Name: "other"}, SetCreated("other", 0)},
	}).Draw(t, "command")
}

func TestIncrementalViewEqualsRebuilt(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		incremental, restored := New(), New()
		for range 60 {
			commit(incremental, drawCommand(t, incremental.State())...)
			if !rapid.Bool().Draw(t, "snapshot") {
				continue
			}
			restored.Apply(restored.State(), incremental.State(), nil)
			if got, want := dump(incremental), dump(restored); got != want {
				t.Fatalf("incremental view:\n%s\nrebuilt view:\n%s", got, want)
			}
		}
	})
}

func TestRebuildKeepsTenantAndSubscriptions(t *testing.T) {
	v := New()
	commit(v, catalog.PutTenant{Tenant: kernel.Tenant{Name: "/"}})
	tenant, _ := v.Tenant("/")
	tenant.PutSubscription(&routing.Subscription{ID: 1, Filter: "a/+"})
	commit(v, catalog.PutExchange{Exchange: kernel.Exchange{Tenant: "/", Name: "x", Type: kernel.Direct}})
	v.Apply(v.State(), v.State(), nil)
	var m routing.Match
	tenant.Table().RouteName(&m, "a/b", &routing.Message{})

	if now, _ := v.Tenant("/"); now != tenant || len(m.Live) != 1 {
		t.Errorf("after a rebuild: same tenant %v with %d subscriptions, want true with 1", now == tenant, len(m.Live))
	}
}

// Publishers cache routes by table and directory, so other changes must not replace them.
func TestUnrelatedChangeKeepsTableAndDirectory(t *testing.T) {
	v, id := New(), kernel.TopicID{1}
	commit(v, catalog.PutTenant{Tenant: kernel.Tenant{Name: "/"}},
		catalog.PutTopic{Topic: kernel.Topic{ID: id, Tenant: "/", Name: "a/#", Kind: kernel.Filter, Partitions: 1}})
	tenant, _ := v.Tenant("/")
	table, directory := tenant.Table(), v.Directory()
	commit(v, catalog.PutValue{Key: "k", Value: []byte("v")},
		catalog.PutShareGroup{
			Group: catalog.ShareGroup{
				Address: kernel.ShareGroupAddress{Tenant: "/", Kind: kernel.Filter, Group: "g", Topic: "a/#"},
				Topic:   id,
			},
		})

	if tenant.Table() != table || v.Directory() != directory {
		t.Errorf("same table %v, same directory %v, want both true", tenant.Table() == table, v.Directory() == directory)
	}
}
