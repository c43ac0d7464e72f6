package superset

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/seeds"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/delivery/retained"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const tenant = "/"

// cluster has a real catalog and a real view. It models the leaders that change them, and the nodes that route by them.
type cluster struct {
	t    *testing.T
	view *metacache.View
	subs []Subscription
	// tables holds the tables by which a node may still route, with the newest last. A subscription that changes a superset
	// waits for every node, but a split does not.
	tables []*routing.Table
}

func newCluster(t *testing.T, groups ...uint32) *cluster {
	c := &cluster{t: t, view: metacache.New()}
	for _, id := range groups {
		c.commit(catalog.PutDataGroup{Group: catalog.DataGroup{ID: id, Replicas: []string{"1"}, Ready: true}})
	}
	c.commit(catalog.PutTenant{Tenant: kernel.Tenant{Name: tenant, Home: groups[0]}})
	c.commit(metacache.SetSlots(tenant, metacache.NewSlots(groups)))
	return c
}

func (c *cluster) commit(ops ...catalog.Op) {
	after, result, err := c.view.State().Apply(ops)
	if err != nil {
		c.t.Fatal(err)
	}
	c.view.Apply(c.view.State(), after, result.Changes)
	c.noteTable()
}

// restart builds the view from the catalog alone, as a node does after a restore, a promotion or a forced recovery.
func (c *cluster) restart() {
	state := c.view.State()
	c.view = metacache.New()
	c.view.Apply(c.view.State(), state, nil)
	c.noteTable()
}

func (c *cluster) noteTable() {
	if t, ok := c.view.Tenant(tenant); ok {
		c.tables = append(c.tables, t.Table())
	}
}

func (c *cluster) newestTable() *routing.Table { return c.tables[len(c.tables)-1] }

func (c *cluster) groupOf(clientID string) uint32 {
	return metacache.SlotsOf(c.view.State(), tenant).Group(metacache.SlotOf(clientID))
}

// inbox returns the inbox topic of a data group. If the group has none, it returns a new one and false.
func (c *cluster) inbox(group uint32) (_ kernel.Topic, exists bool) {
	if topic, ok := c.view.State().Topic(tenant, kernel.Inbox, routing.InboxTopic(group)); ok {
		return *topic, true
	}
	return kernel.Topic{
		ID:         kernel.NewTopicID(),
		Tenant:     tenant,
		Name:       routing.InboxTopic(group),
		Kind:       kernel.Inbox,
		Partitions: 1,
		Location:   kernel.Location{Group: group},
		Internal:   true,
	}, false
}

func (c *cluster) subscribe(sub Subscription) {
	c.subs = append(c.subs, sub)
	topic, _ := c.inbox(c.groupOf(sub.ClientID))
	if set := New(topic.Filters); !set.Covers(sub) {
		topic.Filters = set.Add(sub)
		c.commit(catalog.PutTopic{Topic: topic})
		c.tables = c.tables[len(c.tables)-1:]
	}
}

// rebuild replaces the superset of a data group with one that is built from its subscriptions.
func (c *cluster) rebuild(group uint32) {
	topic, exists := c.inbox(group)
	if !exists {
		return
	}

	var b Builder
	for _, sub := range c.subs {
		if c.groupOf(sub.ClientID) == group {
			b.Add(sub)
		}
	}
	topic.Filters = b.List()
	c.commit(catalog.PutTopic{Topic: topic})
	c.tables = c.tables[len(c.tables)-1:]
}

// split moves about half of the slots of a data group to a new one.
func (c *cluster) split(random *rand.Rand, source uint32) {
	state := c.view.State()
	leaving := catalog.SplitSlots{Tenant: tenant, Created: state.TenantCreated(tenant)}
	for slot := range metacache.SlotCount {
		if metacache.SlotsOf(state, tenant).Group(slot) == source && random.IntN(2) == 0 {
			leaving.Slots = append(leaving.Slots, uint8(slot))
		}
	}

	group := state.NextDataGroupID()
	op := catalog.FinishSplit{
		Split:    catalog.Split{Source: source, Group: group, Slots: []catalog.SplitSlots{leaving}},
		Replicas: []string{"1"},
	}
	if from, exists := c.inbox(source); exists {
		op.Inboxes = []catalog.InboxCopy{{From: from.ID, ID: kernel.NewTopicID(), Name: routing.InboxTopic(group)}}
	}
	c.commit(op)
}

// reached returns the data groups that get a message which a table has routed to some inbox topics. As in package
// datagroup, those include the copies that splits have made of the topics since.
func (c *cluster) reached(inboxes []*routing.Topic) map[uint32]bool {
	groups := map[uint32]bool{}
	var visit func(id kernel.TopicID, knownCopies int)
	visit = func(id kernel.TopicID, knownCopies int) {
		topic, _ := c.view.State().TopicByID(id)
		groups[topic.Location.Group] = true
		for _, copied := range topic.Copies[knownCopies:] {
			visit(copied, 0)
		}
	}

	for _, topic := range inboxes {
		visit(topic.ID, len(topic.Copies))
	}
	return groups
}

// wantReached checks that a table sends a message to the data group of every session whose filter matches it. There, the
// index selects exactly those sessions; see TestIndexMatchesLikeTheSpecification in package inbox.
func (c *cluster) wantReached(table *routing.Table, name string) {
	byPublish, byQueue := c.reached(table.Name(name).Inboxes), c.reached(table.Subscribers(name, nil).Inboxes)
	for _, sub := range c.subs {
		group := c.groupOf(sub.ClientID)
		missesPublish := !byPublish[group] && retained.NewFilter(sub.Filter).Matches(name)
		missesQueue := !byQueue[group] && sub.Filter == name && len(name) <= kernel.MaxName
		if missesPublish || missesQueue {
			topic, _ := c.inbox(group)
			c.t.Fatalf("groups of a publish to %q = %v, and of a write to that queue %v; want %d for %q. Its superset is %q",
				name, byPublish, byQueue, group, sub, topic.Filters)
		}
	}
}

// unusualIDs are client IDs that resemble a wildcard, a reserved level, several levels or a fixed level.
var unusualIDs = []string{"+", "#", routing.OwnID, routing.AnyDollar, "$d1", "$", "d1/cmd", "/", "dev", "cmd", "1"}

func randomID(random *rand.Rand) string {
	if random.IntN(4) == 0 {
		return unusualIDs[random.IntN(len(unusualIDs))]
	}
	return fmt.Sprint("d", random.IntN(150))
}

// randomLayout returns a filter in which OWN stands for the subscriber's client ID, and OTHER for any client ID.
func randomLayout(random *rand.Rand) string {
	if random.IntN(8) == 0 { // the longest name of a queue, for the IDs that are shorter than routing.OwnID
		return strings.Repeat("x", kernel.MaxName-len("/d1")) + "/OWN"
	}

	choices := []string{"OWN", "OWN", "OWN", "OTHER", "dev", "cmd", "+", "", "$app"}
	levels := make([]string, 1+random.IntN(4))
	for i := range levels {
		levels[i] = choices[random.IntN(len(choices))]
	}
	if random.IntN(3) == 0 {
		levels = append(levels, "#")
	}
	return strings.Join(levels, "/")
}

// randomSubscription returns a subscription with a layout. In a few of them, OWN is the ID of another session.
func randomSubscription(random *rand.Rand, layout string) (_ Subscription, isValid bool) {
	sub := Subscription{ClientID: randomID(random)}
	own := sub.ClientID
	if random.IntN(20) == 0 {
		own = randomID(random)
	}
	sub.Filter = strings.NewReplacer("OWN", own, "OTHER", randomID(random)).Replace(layout)

	levels := strings.Split(sub.Filter, "/")
	for i, level := range levels {
		if kernel.HasWildcard(level) && level != "+" && (level != "#" || i < len(levels)-1) {
			return sub, false
		}
	}
	return sub, sub.Filter != ""
}

// randomName returns a name that a filter may match.
func randomName(random *rand.Rand, filter string) string {
	value := func() string { return fmt.Sprint("d", random.IntN(150)) }
	if random.IntN(2) == 0 && len(filter) > len("/#") {
		filter = strings.TrimSuffix(filter, "/#")
	}
	return strings.NewReplacer("+", value(), "#", value()).Replace(filter)
}

func TestMessageReachesTheGroupOfEveryMatchingSession(t *testing.T) {
	seeds.Each(t, 24, func(t *testing.T, random *rand.Rand) {
		c := newCluster(t, 1, 2, 3)
		layouts := []string{randomLayout(random), randomLayout(random), randomLayout(random)}

		for range 400 {
			switch group := c.groupOf(randomID(random)); random.IntN(60) {
			case 0, 1:
				c.split(random, group)
			case 2:
				c.subs = slices.DeleteFunc(c.subs, func(Subscription) bool { return random.IntN(4) == 0 })
				c.rebuild(group)
			case 3:
				c.restart()
			default:
				if sub, isValid := randomSubscription(random, layouts[random.IntN(len(layouts))]); isValid {
					c.subscribe(sub)
				}
			}

			if len(c.subs) > 0 {
				newest, earlier := c.subs[len(c.subs)-1], c.subs[random.IntN(len(c.subs))]
				table := c.tables[random.IntN(len(c.tables))]
				c.wantReached(table, randomName(random, newest.Filter))
				c.wantReached(table, randomName(random, earlier.Filter))
			}
		}
	})
}

func TestCommandGoesOnlyToTheGroupOfItsDevice(t *testing.T) {
	for _, layout := range []string{"dev/ID/cmd", "ID/cmd", "cmd/ID", "dev/ID/#", "$app/ID/+", "dev/ID/to/ID", "site/SITE/dev/ID"} {
		t.Run(layout, func(t *testing.T) {
			random := rand.New(rand.NewPCG(1, 2))
			c := newCluster(t, 1, 2, 3)
			for i := range 500 {
				id := fmt.Sprint("d", i)
				c.subscribe(Subscription{id, strings.NewReplacer("ID", id, "SITE", fmt.Sprint(i%40)).Replace(layout)})
				if i%100 == 50 {
					c.split(random, c.groupOf(id))
				}
			}

			for _, sub := range c.subs {
				name := randomName(random, sub.Filter)
				got := slices.Sorted(maps.Keys(c.reached(c.newestTable().Name(name).Inboxes)))
				if want := []uint32{c.groupOf(sub.ClientID)}; !slices.Equal(got, want) {
					t.Fatalf("data groups of a publish to %s = %v, want %v", name, got, want)
				}
			}
		})
	}
}

func TestOwnIDWithoutAFixedLevelNeedsAFleet(t *testing.T) {
	c := newCluster(t, 1, 2, 3)
	c.subscribe(Subscription{"jobs", "jobs"})
	c.subscribe(Subscription{"jobs", "jobs/#"})
	if topic, _ := c.inbox(c.groupOf("jobs")); !slices.Equal(topic.Filters, []string{"jobs", "jobs/#"}) {
		t.Errorf("superset of one session = %q, want its filters", topic.Filters)
	}

	for i := range 500 {
		c.subscribe(Subscription{fmt.Sprint("d", i), fmt.Sprint("d", i, "/#")})
	}
	for _, sub := range c.subs {
		if got := len(c.newestTable().Name(sub.ClientID + "/cmd").Inboxes); got != 1 {
			t.Fatalf("a command for %s goes to %d data groups, want 1", sub.ClientID, got)
		}
	}
}

func TestOwnIDMatchesEveryValueWithoutSlots(t *testing.T) {
	c := newCluster(t, 1, 2, 3)
	for i := range 30 {
		c.subscribe(Subscription{fmt.Sprint("d", i), fmt.Sprint("dev/d", i)})
	}

	c.commit(metacache.SetSlots(tenant, nil))
	if got := len(c.newestTable().Name("dev/d1").Inboxes); got != 3 {
		t.Errorf("a command goes to %d data groups, want all 3", got)
	}
}
