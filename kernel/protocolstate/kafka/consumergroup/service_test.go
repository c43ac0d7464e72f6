package consumergroup_test

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// consumerGroupKeys counts the stored offsets and metadata of all tenants.
func consumerGroupKeys(t testing.TB, b *broker.Broker) (n int) {
	t.Helper()
	for _, r := range b.Node.Replicas() {
		for _, prefix := range []string{"o/", "m/"} {
			brokertest.Must(t, r.Store.Iterate([]byte(prefix), func(_, _ []byte) error { n++; return nil }))
		}
	}
	return n
}

// TestGroupMetadata checks that group metadata survives a restart until it is deleted, and that
// calls from another epoch are fenced.
func TestGroupMetadata(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)

	by := brokertest.CoordinatorEpoch(t, b, "/")
	read := func(want string) {
		t.Helper()
		value, err := b.ConsumerGroups.Metadata(by, "g")
		if err != nil || string(value) != want || (value == nil) != (want == "") {
			t.Errorf("metadata = %q, %v; want %q", value, err, want)
		}
	}

	read("")
	brokertest.Must(t, b.ConsumerGroups.PutMetadata(brokertest.Soon(t), by, "g", []byte("first")))
	read("first")
	brokertest.Close(t, b)
	brokertest.WantCode(t, b.ConsumerGroups.PutMetadata(brokertest.Soon(t), by, "g", []byte("late")), kernel.CodeFenced)

	b = brokertest.Open(t, dir)
	by = brokertest.CoordinatorEpoch(t, b, "/")
	groups := b.ConsumerGroups
	read("first")
	for _, stale := range []consumergroup.Epoch{
		{Tenant: "/"},
		{Tenant: "/", Number: by.Number + 1},
		{Tenant: "nowhere", Number: by.Number},
	} {
		brokertest.WantCode(t, groups.PutMetadata(brokertest.Soon(t), stale, "g", nil), kernel.CodeFenced)
		brokertest.WantCode(t, groups.Commit(stale, "g", []consumergroup.Offset{{}}), kernel.CodeFenced)
		brokertest.WantCode(t, groups.DeleteOffsets(stale, "g"), kernel.CodeFenced)
		_, err := groups.Metadata(stale, "g")
		brokertest.WantCode(t, err, kernel.CodeFenced)
	}

	read("first")
	for _, group := range []string{"", "a\x00b"} {
		brokertest.WantCode(t, groups.PutMetadata(brokertest.Soon(t), by, group, nil), kernel.CodeInvalidName)
	}
	const limit = 9 << 20
	brokertest.WantCode(t, groups.PutMetadata(brokertest.Soon(t), by, "g", make([]byte, limit+1)), kernel.CodeTooLarge)

	brokertest.Must(t, groups.PutMetadata(brokertest.Soon(t), by, "large", make([]byte, limit)))
	if _, names, err := groups.StoredGroups(by); err != nil || !slices.Equal(names, []string{"g", "large"}) {
		t.Errorf("groups with metadata = %v, %v; want g and large", names, err)
	}

	brokertest.Must(t, groups.PutMetadata(brokertest.Soon(t), by, "g", nil))
	read("")
}

// TestWriteOfAnotherTermIsRefused checks the fence behind a coordinator's writes.
func TestWriteOfAnotherTermIsRefused(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	brokertest.CoordinatorEpoch(t, b, "/")
	l, _ := b.Host.Leader(kernel.Location{Group: 1})
	_, err := l.Store().BeginPut(l.Term()+1, []kernel.KV{{Key: []byte("x")}})
	brokertest.WantCode(t, err, kernel.CodeUnavailable)
}

func TestOffsetsOfDeletedTopicAreDeleted(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	var offsets []consumergroup.Offset
	for _, name := range []string{"deleted", "kept"} {
		topic, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{Name: name, Partitions: 1})
		brokertest.Must(t, err)
		offsets = append(offsets, consumergroup.Offset{Topic: topic.ID, Offset: 7, LeaderEpoch: -1, Metadata: name})
	}

	brokertest.Must(t, c.CommitOffsets(brokertest.CoordinatorEpoch(t, b, "/").Number, "g", offsets))
	brokertest.Must(t, c.DeleteTopic(brokertest.Soon(t), "deleted"))
	if got, err := c.Offsets(brokertest.Soon(t), "g"); err != nil || !slices.Equal(got, offsets[1:]) {
		t.Errorf("offsets = %+v, %v; want %+v", got, err, offsets[1:])
	}
	wait.Equal(t, "one key is left", 1, func() int { return consumerGroupKeys(t, b) })
}

// A sweep allocates for each offset that it reads, so the test counts allocations.
func TestDeletingAQueueThatKafkaNeverUsedReadsNoOffsets(t *testing.T) {
	slow.Skip(t)
	const groups, partitions = 300, 100
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)
	topic, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{Name: "orders", Partitions: partitions})
	brokertest.Must(t, err)
	offsets := make([]consumergroup.Offset, partitions)
	for i := range offsets {
		offsets[i] = consumergroup.Offset{Topic: topic.ID, Partition: int32(i)}
	}
	for i := range groups {
		brokertest.Must(t, c.CommitOffsets(brokertest.EpochOf(t, c), strconv.Itoa(i), offsets))
	}

	// The least of three results leaves out the broker's periodic work.
	least := math.Inf(1)
	for range 3 {
		least = min(least, testing.AllocsPerRun(1, func() {
			brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "job", Durable: true})
			brokertest.Must(t, c.DeleteTopic(brokertest.Soon(t), "job"))
			wakeup.Sleep(t.Context(), 1500*time.Millisecond) // a sweep would start within a second
		}))
	}

	if least >= groups*partitions {
		t.Errorf("allocations for a deletion: got %.0f, want fewer than the %d offsets", least, groups*partitions)
	}
}

func TestRecreatedTenantHasNoConsumerGroups(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	groups := b.ConsumerGroups
	brokertest.Must(t, b.Topology.PutTenant(brokertest.Soon(t), kernel.Tenant{Name: "v"}))
	old := brokertest.CoordinatorEpoch(t, b, "v")
	brokertest.Must(t, groups.PutMetadata(brokertest.Soon(t), old, "g", []byte("members")))
	brokertest.Must(t, b.Topology.DropTenant(brokertest.Soon(t), "v"))
	brokertest.Must(t, b.Topology.PutTenant(brokertest.Soon(t), kernel.Tenant{Name: "v"}))

	brokertest.WantCode(t, groups.PutMetadata(brokertest.Soon(t), old, "g", []byte("late")), kernel.CodeFenced)
	if list, err := groups.List(brokertest.Soon(t), "v", ""); err != nil || len(list) != 0 {
		t.Errorf("groups of the recreated tenant = %+v, %v; want none", list, err)
	}
	wait.Equal(t, "no key is left", 0, func() int { return consumerGroupKeys(t, b) })
}

// TestOffsetsOfDeletedTopics checks that committed offsets of deleted topics are removed.
func TestOffsetsOfDeletedTopics(t *testing.T) {
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	c := brokertest.Connect(t, b)

	kept, err := c.AutoCreateTopic(brokertest.Soon(t), "kept")
	if err != nil {
		t.Fatal(err)
	}
	brokertest.DeclareQueue(t, c, topology.QueueSpec{Name: "gone", Durable: true})
	gone, _ := c.Topic("gone")
	for _, commit := range []consumergroup.Offset{
		{Topic: kept.ID, Offset: 1},
		{Topic: gone.ID, Offset: 2},
		{Topic: kernel.TopicID{1}, Offset: 3},
	} {
		if err := c.CommitOffsets(brokertest.EpochOf(t, c), "g", []consumergroup.Offset{commit}); err != nil {
			t.Fatal(err)
		}
	}

	if err := c.DeleteTopic(brokertest.Soon(t), "gone"); err != nil {
		t.Fatal(err)
	}
	brokertest.Close(t, b)
	got, err := brokertest.Connect(t, brokertest.Open(t, dir)).Offsets(brokertest.Soon(t), "g")
	if err != nil || len(got) != 1 || got[0].Topic != kept.ID || got[0].Offset != 1 {
		t.Errorf("%+v, %v", got, err)
	}
}

func TestOffsets(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	c := brokertest.Connect(t, b)

	topic, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{Name: "log", Partitions: 301})
	brokertest.Must(t, err)
	id := topic.ID
	groups := func() []string {
		names, _, err := b.ConsumerGroups.StoredGroups(consumergroup.Epoch{Tenant: "/", Number: brokertest.EpochOf(t, c)})
		brokertest.Must(t, err)
		return names
	}

	for _, g := range []string{"a", "ab", "b"} {
		if err := c.CommitOffsets(brokertest.EpochOf(t, c), g, []consumergroup.Offset{
			{Topic: id, Offset: 1},
			{Topic: id, Partition: 300, Offset: 2},
		}); err != nil {
			t.Fatal(err)
		}
	}

	if got := groups(); !slices.Equal(got, []string{"a", "ab", "b"}) {
		t.Errorf("groups %q", got)
	}

	if err := c.DeleteOffsets(brokertest.EpochOf(t, c), "a"); err != nil {
		t.Fatal(err)
	}
	if got := groups(); !slices.Equal(got, []string{"ab", "b"}) {
		t.Errorf("groups %q", got)
	}
	if got, err := c.Offsets(brokertest.Soon(t), "ab"); err != nil || len(got) != 2 {
		t.Errorf("%+v, %v", got, err)
	}
	brokertest.WantCode(t, c.CommitOffsets(brokertest.EpochOf(t, c), "a\x00", []consumergroup.Offset{{}}), kernel.CodeInvalidName)
	brokertest.WantCode(t, c.CommitOffsets(brokertest.EpochOf(t, c), "a",
		[]consumergroup.Offset{{Metadata: strings.Repeat("x", 5000)}}), kernel.CodeTooLarge)
}
