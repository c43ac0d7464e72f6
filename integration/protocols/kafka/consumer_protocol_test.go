package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// watchedGroup runs members of one group. It fails the test if a partition has two owners, or if a
// member loses partitions without revoking them.
type watchedGroup struct {
	t      *testing.T
	ctx    context.Context
	client *kgo.Client // not a member
	adm    *kadm.Client
	name   string // also of a topic with six partitions

	mu     sync.Mutex
	owners map[string]*kgo.Client // by "topic/partition"
	seen   map[string]int         // by record value
}

func newWatchedGroup(t *testing.T) *watchedGroup {
	client := shared.DialKafka(t)
	g := &watchedGroup{
		t:      t,
		ctx:    limited(t),
		client: client,
		adm:    kadm.NewClient(client),
		name:   harness.Name("kip848"),
		owners: map[string]*kgo.Client{},
		seen:   map[string]int{},
	}

	_, err := g.adm.CreateTopic(g.ctx, 6, 1, nil, g.name)
	must(t, err)
	g.configure("consumer.heartbeat.interval.ms", "100")
	return g
}

func (g *watchedGroup) configure(name, value string) {
	resp := dialRaw(g.t, shared.Kafka).request(&kmsg.IncrementalAlterConfigsRequest{
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig,
			ResourceName: g.name,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
		}},
	})
	must(g.t, kerr.ErrorForCode(resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode))
}

// join starts a member, which commits after every poll, and returns the function that stops it.
func (g *watchedGroup) join(opts ...kgo.Opt) (leave func()) {
	track := func(owns bool) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, cl *kgo.Client, topics map[string][]int32) {
			g.mu.Lock()
			defer g.mu.Unlock()
			for topic, partitions := range topics {
				for _, p := range partitions {
					key := fmt.Sprint(topic, "/", p)
					if other := g.owners[key]; other != nil && other != cl {
						g.t.Errorf("%s has two owners", key)
					}
					delete(g.owners, key)
					if owns {
						g.owners[key] = cl
					}
				}
			}
		}
	}

	cl := shared.DialKafka(g.t, append([]kgo.Opt{
		kgo.ConsumerGroup(g.name), kgo.ConsumeTopics(g.name), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.HeartbeatInterval(100 * time.Millisecond),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.FetchMaxWait(100 * time.Millisecond),
		kgo.BlockRebalanceOnPoll(), kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(track(true)), kgo.OnPartitionsRevoked(track(false)),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client, lost map[string][]int32) {
			g.t.Errorf("a member lost %v", lost)
		}),
	}, opts...)...)

	polling, stop := context.WithCancel(g.ctx)
	var done sync.WaitGroup
	done.Go(func() {
		for polling.Err() == nil {
			fetches := cl.PollFetches(polling)
			g.mu.Lock()
			fetches.EachRecord(func(r *kgo.Record) { g.seen[string(r.Value)]++ })
			g.mu.Unlock()
			err := cl.CommitUncommittedOffsets(g.ctx)
			for errors.Is(err, kerr.RebalanceInProgress) {
				err = cl.CommitUncommittedOffsets(g.ctx)
			}
			cl.AllowRebalance()
		}
	})

	leave = sync.OnceFunc(func() {
		stop()
		done.Wait()
		cl.Close()
	})
	g.t.Cleanup(leave)
	return leave
}

// waitShares waits until the members own these numbers of partitions, in ascending order.
func (g *watchedGroup) waitShares(want ...int) {
	g.t.Helper()
	wait.For(wait.Within(g.t, longTimeout), fmt.Sprint("the members own ", want, " partitions"), func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		counts := map[*kgo.Client]int{}
		for _, cl := range g.owners {
			counts[cl]++
		}
		var got []int
		for _, n := range counts {
			got = append(got, n)
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

// waitListed waits until ListGroups reports the group with a type and a state. As in Kafka, a broker lists
// only the groups that it coordinates, so the client asks all of them. Only one may have the group.
func (g *watchedGroup) waitListed(kind, state string) {
	g.t.Helper()
	what := fmt.Sprintf("brokers that list the group as %s and %s", kind, state)
	wait.Equal(wait.Within(g.t, longTimeout), what, 1, func() (brokers int) {
		for _, shard := range g.client.RequestSharded(g.ctx, &kmsg.ListGroupsRequest{
			TypesFilter:  []string{kind},
			StatesFilter: []string{state},
		}) {
			must(g.t, shard.Err)
			listed := shard.Resp.(*kmsg.ListGroupsResponse).Groups
			if slices.ContainsFunc(listed, func(l kmsg.ListGroupsResponseGroup) bool { return l.Group == g.name }) {
				brokers++
			}
		}
		return brokers
	})
}

// describe asks the group's coordinator.
func (g *watchedGroup) describe() kmsg.ConsumerGroupDescribeResponseGroup {
	g.t.Helper()
	resp, err := (&kmsg.ConsumerGroupDescribeRequest{Groups: []string{g.name}}).RequestWith(g.ctx, g.client)
	must(g.t, err)
	return resp.Groups[0]
}

// flow produces a record to each partition of the group's topic, and waits until all are read and
// committed. No record may have been read twice.
func (g *watchedGroup) flow() {
	g.t.Helper()
	producer := shared.DialKafka(g.t, kgo.RecordPartitioner(kgo.ManualPartitioner()))

	var results kgo.ProduceResults
	for p := range int32(6) {
		results = append(results,
			producer.ProduceSync(g.ctx, &kgo.Record{Topic: g.name, Partition: p, Value: []byte(harness.Name("record"))})...)
	}

	must(g.t, results.FirstErr())
	wait.For(wait.Within(g.t, longTimeout), "all records are committed", func() bool {
		offsets, err := g.adm.FetchOffsets(g.ctx, g.name)
		return err == nil && !slices.ContainsFunc(results, func(r kgo.ProduceResult) bool {
			o, _ := offsets.Lookup(g.name, r.Record.Partition)
			return o.At <= r.Record.Offset
		})
	})

	g.mu.Lock()
	defer g.mu.Unlock()
	for value, n := range g.seen {
		if n != 1 {
			g.t.Errorf("%s was read %d times, want once", value, n)
		}
	}
}

func TestConsumerProtocolSharesPartitions(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for assignor, balancer := range map[string]kgo.GroupBalancer{"uniform": kgo.StickyBalancer(), "range": kgo.RangeBalancer()} {
		t.Run(assignor, func(t *testing.T) {
			t.Parallel()
			g := newWatchedGroup(t)

			join := func() func() { return g.join(kgo.ServerSideBalancer(), kgo.Balancers(balancer)) }
			first := join()
			g.waitShares(6)
			g.flow()
			second, third := join(), join()
			g.waitShares(2, 2, 2)
			g.flow()
			first()
			g.waitShares(3, 3)
			g.flow()
			g.waitListed("consumer", "Stable")

			if d := g.describe(); d.AssignorName != assignor || len(d.Members) != 2 {
				t.Errorf("ConsumerGroupDescribe: got assignor %q and %d members, want %q and 2",
					d.AssignorName, len(d.Members), assignor)
			}
			g.checkHTTP(2, 3)

			deleted, err := g.adm.DeleteOffsets(g.ctx, g.name, kadm.TopicsSet{g.name: {0: {}}})
			must(t, err)
			if err := deleted[g.name][0]; !errors.Is(err, kerr.GroupSubscribedToTopic) {
				t.Errorf("OffsetDelete: got %v, want GROUP_SUBSCRIBED_TO_TOPIC", err)
			}
			if _, err := g.adm.DeleteGroup(g.ctx, g.name); !errors.Is(err, kerr.NonEmptyGroup) {
				t.Errorf("DeleteGroups with members: got %v, want NON_EMPTY_GROUP", err)
			}

			second()
			third()
			g.waitListed("consumer", "Empty")
			_, err = g.adm.DeleteGroup(g.ctx, g.name)
			must(t, err)
			if code := g.describe().ErrorCode; code != kerr.GroupIDNotFound.Code {
				t.Errorf("ConsumerGroupDescribe after deletion: got error %d, want GROUP_ID_NOT_FOUND", code)
			}
		})
	}
}

// checkHTTP checks that the HTTP API shows members with the same number of partitions each.
func (g *watchedGroup) checkHTTP(members, partitions int) {
	g.t.Helper()
	var got struct {
		Type    string
		Members []struct{ Assignment map[string][]int32 } `json:"member_details"`
	}

	shared.API().Get(g.t, "kafka-groups/%2F/"+g.name, &got)
	if got.Type != "consumer" || len(got.Members) != members || len(got.Members[0].Assignment[g.name]) != partitions {
		g.t.Errorf("HTTP API: got %+v, want type consumer and %d members with %d partitions", got, members, partitions)
	}
}

func TestRegexFollowsTopicsAndPartitions(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	g := newWatchedGroup(t)

	for range 2 {
		g.join(kgo.ServerSideBalancer(), kgo.ConsumeRegex(), kgo.ConsumeTopics("^"+g.name+"(-more)?$"))
	}
	g.waitShares(3, 3)
	_, err := g.adm.CreateTopic(g.ctx, 2, 1, nil, g.name+"-more")
	must(t, err)
	g.waitShares(4, 4)
	_, err = g.adm.CreatePartitions(g.ctx, 2, g.name+"-more")
	must(t, err)
	g.waitShares(5, 5)
	_, err = g.adm.DeleteTopic(g.ctx, g.name+"-more")
	must(t, err)
	g.waitShares(3, 3)
}

func TestStaticConsumerRestartsWithoutRebalance(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	g := newWatchedGroup(t)

	g.join(kgo.ServerSideBalancer(), kgo.InstanceID("a"))
	stop := g.join(kgo.ServerSideBalancer(), kgo.InstanceID("b"))
	g.waitShares(3, 3)
	g.waitListed("consumer", "Stable")
	described := g.describe()
	must(t, kerr.ErrorForCode(described.ErrorCode))
	before := described.Epoch
	stop()
	g.waitShares(3)
	g.join(kgo.ServerSideBalancer(), kgo.InstanceID("b"))
	g.waitShares(3, 3)

	if after := g.describe().Epoch; after != before {
		t.Errorf("group epoch after the restart = %d, want %d", after, before)
	}
}

func TestLiveGroupChangesProtocolAndBack(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	for _, balancer := range []kgo.GroupBalancer{kgo.CooperativeStickyBalancer(), kgo.RangeBalancer()} {
		t.Run(balancer.ProtocolName(), func(t *testing.T) {
			t.Parallel()
			g := newWatchedGroup(t)

			classic := func() func() { return g.join(kgo.Balancers(balancer)) }
			first := classic()
			classic()
			g.waitShares(3, 3)
			g.waitListed("classic", "Stable")
			g.flow()
			upgraded := g.join(kgo.ServerSideBalancer())
			g.waitShares(2, 2, 2)
			g.waitListed("consumer", "Stable")
			g.flow()
			first()
			g.waitShares(3, 3)
			classic()
			g.waitShares(2, 2, 2)
			g.flow()
			upgraded()
			g.waitListed("classic", "Stable")
			g.waitShares(3, 3)
			g.flow()
		})
	}
}

func TestAdminToolsFindTheirResources(t *testing.T) {
	g := newWatchedGroup(t)
	conn := dialRaw(t, shared.Kafka)

	resources := conn.request(&kmsg.ListConfigResourcesRequest{Version: 1}).(*kmsg.ListConfigResourcesResponse).ConfigResources
	for _, kind := range []kmsg.ConfigResourceType{kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeGroupConfig} {
		if !slices.ContainsFunc(resources, func(r kmsg.ListConfigResourcesResponseConfigResource) bool {
			return r.Name == g.name && r.Type == int8(kind)
		}) {
			t.Errorf("ListConfigResources lacks the %v %s", kind, g.name)
		}
	}

	for version := range int16(3) {
		resp := conn.request(&kmsg.DescribeQuorumRequest{
			Version: version,
			Topics: []kmsg.DescribeQuorumRequestTopic{{
				Topic:      "__cluster_metadata",
				Partitions: []kmsg.DescribeQuorumRequestTopicPartition{{}},
			}},
		}).(*kmsg.DescribeQuorumResponse)
		p := resp.Topics[0].Partitions[0]
		if p.ErrorCode != 0 || p.HighWatermark <= 0 || len(p.CurrentVoters) != harness.NodeCount() ||
			p.CurrentVoters[0].ReplicaID != p.LeaderID {
			t.Errorf("DescribeQuorum v%d: got %+v, want %d voters, of which the first leads", version, p, harness.NodeCount())
		}
	}
}
