package broker

import (
	"context"
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/topology"
)

func TestListings(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true, Type: kernel.Quorum})
	bind(t, c, "amq.topic", "q", "a.*")
	p := publisher(t, c)
	for range 3 {
		p.exchange("", "q", "x")
	}
	m, in := consumeFrom(t, c, "q", kernel.ConsumerOptions{Tag: "tag", Channel: 4, Prefetch: 2}, 2)
	in.wait(t, 2)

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
	b.Status.MeasureGroups(t.Context(), queues, nil)
	if len(queues) != 1 || queues[0].Name != "q" || queues[0].Queue().Type != kernel.Quorum || queues[0].Stats.GetConsumerCount() != 1 || !queues[0].Spec.Owner {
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
	if m := consumers[0]; string(m.Tag) != "tag" || m.Connection.Id != uint64(c.ID()) || m.AutoSettle || m.Channel != 4 || m.Prefetch != 2 ||
		!m.Address.Kernel().IsOwn() || m.Member.GetUnacked() != 2 {
		t.Errorf("consumer: %+v", m)
	}
	m.Settle(kernel.Accept, 0, 0, 0)
	soon := soon(t)
	for {
		b.Status.MeasureGroups(t.Context(), queues, &statuspb.Detail{Progress: true})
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
	if groups := b.Status.GroupsOfTopic("/", "q"); len(groups) != 1 || groups[0].Address != kernel.QueueAddress("/", "q") {
		t.Errorf("groups: %+v", groups)
	}
	if leader, members := b.Status.Placement(queues[0].Topic.Location); leader != b.Node.Identity.Node || !slices.Equal(members, []string{leader}) {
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

// channels is a fake for a front-end's channel listing.
type channels []kernel.ChannelStatus

func (c channels) Channels() []kernel.ChannelStatus { return c }

func TestOperatorClosesConnection(t *testing.T) {
	b := open(t, t.TempDir())
	told := make(chan error, 1)
	info := kernel.ConnectionInfo{Protocol: "test", Name: "x", Channels: channels{{Number: 1}}}
	c, err := b.Connect(kernel.Identity{User: "guest", Tenant: "/"}, info, func(reason error) { told <- reason })
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	list, _ := b.Status.Connections(t.Context(), &statuspb.ConnectionsRequest{Traffic: true})
	if len(list) != 1 || list[0].Id != uint64(c.ID()) || string(list[0].GivenName) != "x" || len(list[0].Channels) != 1 || list[0].Connected == 0 {
		t.Fatalf("connections: %+v", list)
	}
	if err := b.Status.CloseConnection(t.Context(), c.ID(), "maintenance"); err != nil {
		t.Fatal(err)
	}
	reason := <-told
	if reason.Error() != "maintenance" || kernel.CodeOf(reason) != kernel.CodeNotAllowed {
		t.Errorf("told %v", reason)
	}
	c.Close()
	if found := b.Status.ConnectionsByID(t.Context(), []uint64{uint64(c.ID())}, false); len(found) > 0 {
		t.Errorf("after Close: got connections %v, want none", found)
	}
	wantCode(t, b.Status.CloseConnection(t.Context(), c.ID(), ""), kernel.CodeNotFound)
}

// TestOperate checks that an operator needs no permissions in the tenant.
func TestOperate(t *testing.T) {
	b := open(t, t.TempDir())
	ctx := context.Background()
	if err := b.Topology.PutTenant(ctx, kernel.Tenant{Name: "other"}); err != nil {
		t.Fatal(err)
	}
	id := kernel.Identity{User: "guest", Tenant: "other"}
	_, err := b.Connect(id, kernel.ConnectionInfo{Protocol: "test"}, nil)
	wantCode(t, err, kernel.CodeAccessRefused)
	c, err := b.Operate(id, kernel.ConnectionInfo{Protocol: "test"})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	declare(t, c, topology.QueueSpec{Name: "q", Durable: true})
	bind(t, c, "amq.topic", "q", "a.*")
	if _, ok := b.Status.Queue("other", "q"); !ok {
		t.Error("the queue is not there")
	}
	_, err = b.Operate(kernel.Identity{User: "guest", Tenant: "none"}, kernel.ConnectionInfo{Protocol: "test"})
	wantCode(t, err, kernel.CodeNotFound)
}
