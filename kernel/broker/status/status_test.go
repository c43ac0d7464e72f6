package status_test

import (
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
)

// gathered returns metric values by name, summed over labels.
func gathered(t *testing.T, reg prometheus.Gatherer) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			values[f.GetName()] += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return values
}

func TestListings(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true, Type: kernel.Quorum})
	brokertest.Bind(t, c, "amq.topic", "q", "a.*")
	p := brokertest.NewPublisher(t, c)
	for range 3 {
		p.ToExchange("", "q", "x")
	}
	consumer, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{Tag: "tag", Channel: 4, Prefetch: 2}, 2)
	in.Wait(t, 2)

	if x, ok := b.Status.Exchange("/", "amq.topic"); !ok || x.Type != kernel.Topics {
		t.Errorf("amq.topic: %+v %v", x, ok)
	}
	if x, ok := b.Status.Exchange("/", ""); !ok || !x.Durable || b.Status.Exchanges("/")[0].Name != "" {
		t.Errorf("the default exchange: %+v %v", x, ok)
	}
	if _, ok := b.Status.Exchange("none", "amq.topic"); ok || len(b.Status.Exchanges("none")) != 0 {
		t.Error("exchanges in no tenant")
	}

	from, to := b.Status.BindingsFrom("/", "amq.topic"), b.Status.BindingsOf("/", "q")
	if len(from) != 1 || len(to) != 1 || from[0].Key != "a.*" || to[0].Exchange != "amq.topic" {
		t.Errorf("bindings: %v %v", from, to)
	}

	queues := b.Status.Queues("/")
	b.Status.MeasureShareGroups(t.Context(), queues, nil)
	if len(queues) != 1 || queues[0].Name != "q" || queues[0].Queue().Type != kernel.Quorum ||
		queues[0].Stats.GetConsumerCount() != 1 || !queues[0].Spec.Owner {
		t.Fatalf("queues: %+v", queues)
	}

	for _, missing := range []string{"none", "$share/", "$share/a/b"} {
		if _, ok := b.Status.Queue("/", missing); ok {
			t.Errorf("there is a queue %q", missing)
		}
	}

	consumers, _ := b.Status.Consumers(t.Context(), "", "")
	if len(consumers) != 1 {
		t.Fatalf("got consumers %+v, want 1", consumers)
	}
	if m := consumers[0]; string(m.Tag) != "tag" || m.Connection.Id != uint64(c.ID()) ||
		m.AutoSettle || m.Channel != 4 || m.Prefetch != 2 ||
		!m.Address.Kernel().IsOwn() || m.State.GetUnacked() != 2 {
		t.Errorf("consumer: %+v", m)
	}

	consumer.Settle(kernel.Accept, 0, 0, 0)
	soon := brokertest.Soon(t)
	for {
		b.Status.MeasureShareGroups(t.Context(), queues, &statuspb.Detail{Progress: true})
		progress := queues[0].Stats.GetProgress()
		if len(progress) != 1 {
			t.Fatalf("got progress %+v, want 1 partition", progress)
		}

		if p := progress[0]; p.Floor == 1 && p.End == 3 && p.Unsettled == 2 {
			break
		}
		if soon.Err() != nil {
			t.Fatalf("progress stays at %+v", progress)
		}
	}

	if groups := b.Status.ShareGroupsOfTopic("/", "q"); len(groups) != 1 || groups[0].Address != kernel.QueueAddress("/", "q") {
		t.Errorf("groups: %+v", groups)
	}
	if leader, members := b.Status.Placement(queues[0].Topic.Location); leader != b.Node.Identity.Node ||
		!slices.Equal(members, []string{leader}) {
		t.Errorf("placement: got leader %q and members %q, want this node", leader, members)
	}

	if _, err := c.CreateTopic(soon, topology.TopicSpec{Name: "log", Partitions: 3}); err != nil {
		t.Fatal(err)
	}
	topics := b.Status.Topics(func(*kernel.Topic) bool { return true })
	if len(topics) != 2 || topics[0].Name != "log" || topics[1].Name != "q" {
		t.Fatalf("topics: %+v", topics)
	}

	b.Status.MeasureTopics(t.Context(), topics)
	if log := topics[0]; log.Partitions != 3 || len(log.Stats.GetPartitions()) != 3 || log.Length() != 0 {
		t.Errorf("topic: %+v", log)
	}
	if q := topics[1]; q.Groups != 1 || q.Stats.GetMeasure().Count(statuspb.Published) != 3 || q.Length() != 3 {
		t.Errorf("the queue's topic: %+v", q)
	}
}

func TestStatus(t *testing.T) {
	reg := prometheus.NewRegistry()
	b := brokertest.Open(t, t.TempDir(), func(c *broker.Config) { c.Registerer = reg; c.Version = "v" })
	c := brokertest.Connect(t, b)

	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "q", Durable: true})
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "m"})
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "$share/g/q", Durable: true})
	p := brokertest.NewPublisher(t, c)
	p.ToExchange("", "q", "1")
	consumer, in := brokertest.Consume(t, c, "q", kernel.ConsumerOptions{}, 1)
	in.Wait(t, 1)
	var o status.Totals

	wait.Above(t, "what is held is counted", 0, func() int64 {
		o = b.Status.Totals(brokertest.Soon(t))
		return o.Measure.Count(statuspb.Unacked)
	})
	if o.Queues != 3 || o.Connections != 1 || o.Consumers != 1 || o.Measure.Count(statuspb.Unacked) != 1 ||
		o.Measure.Count(statuspb.Ready) != 1 || o.Exchanges != 6 {
		t.Errorf("%+v", o)
	}

	names := []string{}
	for _, s := range b.Status.Queues("/") {
		names = append(names, s.Name)
	}
	if !slices.Equal(names, []string{"$share/g/q", "m", "q"}) {
		t.Errorf("%q", names)
	}

	// A declaration returns once the catalog has the queue. The metric counts the queue once its leader has stored it too.
	wait.Equal(t, "trivium_queues", 3, func() float64 { return gathered(t, reg)["trivium_queues"] })

	consumer.Settle(kernel.Accept, 0, 0, 0)
	var values map[string]float64
	wait.Above(t, "what was settled is counted", 0, func() float64 {
		values = gathered(t, reg)
		return values["trivium_messages_settled_total"]
	})

	for name, want := range map[string]float64{
		"trivium_messages_received_total":  1,
		"trivium_messages_delivered_total": 1,
		"trivium_messages_settled_total":   1,
	} {
		if values[name] != want {
			t.Errorf("%s = %v, want %v", name, values[name], want)
		}
	}

	for _, name := range []string{"trivium_wal_syncs_total", "trivium_commit_seconds"} {
		if values[name] == 0 {
			t.Errorf("%s is 0", name)
		}
	}

	if err := b.Ready(); err != nil {
		t.Error(err)
	}
}
