package topology_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/slow"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session"
	"github.com/trivium-mq/trivium/kernel/rules/queuesettings"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

func spreadSpec(name string, partitions int32) topology.TopicSpec {
	return topology.TopicSpec{Name: name, Partitions: partitions, Retention: kernel.RetainWeek, Config: kernel.TopicConfig{kernel.Placement: kernel.PlacementSpread}}
}

// openWithGroups opens a node that leads the given number of data groups.
func openWithGroups(t *testing.T, dir string, groups int) *broker.Broker {
	t.Helper()
	b := brokertest.Open(t, dir, func(cfg *broker.Config) { cfg.Cluster.Listen, cfg.Cluster.DataGroups = "127.0.0.1:0", groups })
	brokertest.Until(t, "all data groups are ready", func() bool {
		ready := 0
		b.Controller.State().DataGroups(func(g *catalog.DataGroup) { // placement reads this state, which follows the view
			if _, leads := b.Host.Leader(kernel.Location{Group: g.ID}); leads && g.Ready {
				ready++
			}
		})
		return ready == groups
	})
	return b
}

// checkSpread checks the number of a topic's partitions in each data group, and that each is
// stored in its own group only. It returns the topic.
func checkSpread(t *testing.T, b *broker.Broker, name string, want ...int) *kernel.Topic {
	t.Helper()
	topic, _ := b.View.State().Topic(kernel.DefaultTenant, kernel.Plain, name)
	for i, n := range want {
		loc := kernel.Location{Group: uint32(i + 1)}
		store, _ := b.Node.Replica(loc.Group)
		info, _ := store.Topic(topic.ID)
		var stored []int32
		for _, p := range info.Partitions {
			stored = append(stored, p.Index)
		}
		if assigned := topic.PartitionsAt(loc); len(assigned) != n || !slices.Equal(stored, assigned) {
			t.Errorf("%v is assigned partitions %v and stores %v, want the same %d", loc, assigned, stored, n)
		}
	}
	return topic
}

// produceToEach appends p+1 records to each partition p, starting at partition first.
func produceToEach(t *testing.T, c *broker.Conn, topic *kernel.Topic, first int32) {
	t.Helper()
	p := brokertest.NewPublisher(t, c)
	for i := first; i < topic.Partitions; i++ {
		brokertest.Must(t, p.Raw.ToPartition(topic, i, brokertest.BatchOf(slices.Repeat([]string{"x"}, int(i+1))...), uint64(i)))
		brokertest.Must(t, p.Outcomes.Wait(t, uint64(i)).Err)
	}
}

func measureTopic(t *testing.T, b *broker.Broker, topic *kernel.Topic) status.Topic {
	list := []status.Topic{{Topic: topic}}
	b.Status.MeasureTopics(brokertest.Soon(t), list)
	return list[0]
}

// TestSpreadTopic follows a spread topic through a restart with more data groups, growth and
// deletion.
func TestSpreadTopic(t *testing.T) {
	slow.Skip(t)
	dir := t.TempDir()
	b := openWithGroups(t, dir, 2)
	c := brokertest.Connect(t, b)
	_, err := c.CreateTopic(brokertest.Soon(t), spreadSpec("wide", 4))
	brokertest.Must(t, err)
	produceToEach(t, c, checkSpread(t, b, "wide", 2, 2), 0)
	brokertest.Close(t, b)

	b = openWithGroups(t, dir, 3)
	c = brokertest.Connect(t, b)
	brokertest.Must(t, c.AddPartitions("wide", 6, false))
	topic := checkSpread(t, b, "wide", 2, 2, 2)
	produceToEach(t, c, topic, 4)
	read := datagroup.LogRead{MaxBytes: 1 << 20}
	for i := range topic.Partitions {
		read.Parts = append(read.Parts, datagroup.LogPart{Topic: topic.ID, Index: i, MaxBytes: 1 << 20})
	}
	c.ReadLogs(brokertest.Soon(t), &read)
	for _, p := range read.Parts {
		if p.Err != nil || p.Records != int(p.Index+1) {
			t.Errorf("partition %d: read %d records, %v, want %d", p.Index, p.Records, p.Err, p.Index+1)
		}
		if _, size, ok := b.PartitionUsage(topic, p.Index); !ok || size == 0 {
			t.Errorf("partition %d: size = %d, %t, want more than 0", p.Index, size, ok)
		}
		if size, err := b.Status.Backlog(brokertest.Soon(t), topic, p.Index, 0); size.GetBytes() == 0 {
			t.Errorf("partition %d: backlog = %v, %v, want more than 0 bytes", p.Index, size, err)
		}
		_, err := c.DeleteRecords(brokertest.Soon(t), topic.ID, p.Index, 1)
		brokertest.Must(t, err)
	}
	measured := measureTopic(t, b, topic)
	if got, want := fmt.Sprint(measured.Length(), len(measured.Stats.GetPartitions())), "15 6"; got != want {
		t.Errorf("length and partitions = %s, want %s", got, want)
	}

	brokertest.Must(t, c.AlterConfig(brokertest.Soon(t), topology.KindTopic, "wide", kernel.ConfigUpdate{Changes: []kernel.ConfigChange{
		{Name: kernel.RetentionMs, Value: "1"}, {Name: kernel.CleanupPolicy, Value: "compact,delete"},
	}}))
	for _, r := range b.Node.Replicas() {
		if info, _ := r.Store.Topic(topic.ID); !info.Partitions[1].Retention.Compaction.Enabled {
			t.Errorf("data group %d: retention = %+v, want compaction", r.ID, info.Partitions[1].Retention)
		}
	}
	brokertest.Until(t, "retention empties all partitions", func() bool {
		measured := measureTopic(t, b, topic)
		return measured.Stats != nil && measured.Length() == 0
	})

	brokertest.Must(t, c.DeleteTopic(brokertest.Soon(t), "wide"))
	for _, r := range b.Node.Replicas() {
		if _, ok := r.Store.Topic(topic.ID); ok {
			t.Errorf("data group %d still stores the deleted topic", r.ID)
		}
	}
}

// TestPublishToSpreadTopic checks that routed messages reach the partitions that they reach in
// an ordinary topic, and that MQTT subscriptions get the batches of all partitions.
func TestPublishToSpreadTopic(t *testing.T) {
	b := openWithGroups(t, t.TempDir(), 3)
	c := brokertest.Connect(t, b)
	wide, err := c.CreateTopic(brokertest.Soon(t), spreadSpec("wide", 6))
	brokertest.Must(t, err)
	narrow, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{Name: "narrow", Partitions: 6, Retention: kernel.RetainWeek})
	brokertest.Must(t, err)
	brokertest.Bind(t, c, kernel.ExchangeTopic, "wide", "k.#")
	brokertest.Bind(t, c, kernel.ExchangeTopic, "narrow", "k.#")
	p := brokertest.NewPublisher(t, c)
	for i := range 20 {
		p.ToExchange(kernel.ExchangeTopic, fmt.Sprint("k.", i), "x")
		p.ToTopic(fmt.Sprint("k/", i), "x")
	}
	got, want := measureTopic(t, b, wide).Stats, measureTopic(t, b, narrow).Stats
	for i, bounds := range want.Partitions {
		if end := got.Partitions[i].End; end != bounds.End || end == 0 {
			t.Errorf("partition %d has %d records, want %d, and more than 0", i, end, bounds.End)
		}
	}
	if n := got.Measure.Count(statuspb.Published); n != 40 {
		t.Errorf("published = %d, want 40", n)
	}

	s, _ := brokertest.AttachSession(t, brokertest.Connect(t, b), "reader", false, time.Hour)
	own, shared := brokertest.Subscribe(t, s, "wide", 1), brokertest.Subscribe(t, s, "$share/g/wide", 1)
	produceToEach(t, c, wide, 0)
	own.Wait(t, 21)
	shared.Wait(t, 21)
}

// TestSpreadTopicRefusals checks, on a node with one data group, the requests that need a single
// leader or would change the placement.
func TestSpreadTopicRefusals(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)
	topic, err := c.CreateTopic(brokertest.Soon(t), spreadSpec("wide", 2))
	brokertest.Must(t, err)
	_, err = c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{Name: "narrow", Partitions: 2})
	brokertest.Must(t, err)
	refused := func(what string, err error, code kernel.Code) {
		t.Helper()
		if err == nil || kernel.CodeOf(err) != code || !strings.Contains(err.Error(), kernel.Placement) {
			t.Errorf("%s: got %v, want code %d and the setting's name", what, err, code)
		}
	}
	for _, name := range []string{"wide", "$share/g/wide"} {
		_, err := c.DeclareQueue(brokertest.Soon(t), topology.QueueSpec{Name: name, Durable: true})
		refused("declare "+name, err, kernel.CodeInvalid)
		addr, err := c.Address(name)
		brokertest.Must(t, err)
		for _, create := range []bool{false, true} {
			_, err = c.Join(brokertest.Soon(t), addr, kernel.ConsumerOptions{Create: create}, brokertest.NewInbox())
			refused("consume "+name, err, kernel.CodeInvalid)
		}
	}
	s, _ := brokertest.AttachSession(t, brokertest.Connect(t, b), "reader", false, time.Hour)
	for _, filter := range []string{"$queue/wide", "$share/wide/wide"} {
		out, err := s.Subscribe(brokertest.Soon(t), []session.Spec{{Subscription: kernel.Subscription{Filter: filter, QoS: 1}, To: brokertest.NewInbox()}})
		brokertest.Must(t, err)
		refused("subscribe to "+filter, out[0].Err, kernel.CodeInvalid)
	}
	refused("Kafka share group", c.OpenShareGroup(topology.ShareGroupSpec{Group: "g", Topic: topic.ID, MaxDeliveries: 1}), kernel.CodeInvalid)
	_, err = c.PutRoute(kernel.TopicRoute{Name: "r", Topic: "wide", Template: "out", User: "guest"}, false)
	refused("route", err, kernel.CodeInvalid)
	if n := b.View.State().ShareGroupCount(topic.ID); n != 0 {
		t.Errorf("the topic has %d share groups, want 0", n)
	}

	alter := func(name string, replace bool, changes ...kernel.ConfigChange) error {
		return c.AlterConfig(brokertest.Soon(t), topology.KindTopic, name, kernel.ConfigUpdate{Replace: replace, Changes: changes})
	}
	refused("set single", alter("wide", true, kernel.ConfigChange{Name: kernel.Placement, Value: kernel.PlacementSingle}), kernel.CodeInvalid)
	refused("delete the setting", alter("wide", false, kernel.ConfigChange{Op: kernel.ConfigDelete, Name: kernel.Placement}), kernel.CodeInvalid)
	refused("set spread", alter("narrow", false, kernel.ConfigChange{Name: kernel.Placement, Value: kernel.PlacementSpread}), kernel.CodeInvalid)
	brokertest.Must(t, alter("wide", true, kernel.ConfigChange{Name: kernel.RetentionMs, Value: "60000"}))
	if now, _ := c.Topic("wide"); !now.Config.Spreads() {
		t.Errorf("config after replacing the settings = %v, want the placement kept", now.Config)
	}

	brokertest.PutPolicy(t, b, brokertest.PolicyOf("pin", "^pinned$", kernel.PolicyAll, queuesettings.DataGroup, 1))
	_, err = c.CreateTopic(brokertest.Soon(t), spreadSpec("pinned", 2))
	refused("create under a data-group policy", err, kernel.CodePrecondition)
}
