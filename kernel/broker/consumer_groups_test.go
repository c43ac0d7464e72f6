package broker

import (
	"slices"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/consumergroup"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// coordinatorEpoch waits until b coordinates a tenant's consumer groups.
func coordinatorEpoch(t testing.TB, b *Broker, tenant string) (epoch consumergroup.Epoch) {
	t.Helper()
	until(t, "the node coordinates "+tenant, func() bool {
		var err error
		epoch, _, err = b.ConsumerGroups.Coordinate(tenant)
		return err == nil
	})
	return epoch
}

// consumerGroupKeys counts the stored offsets and metadata of all tenants.
func consumerGroupKeys(t testing.TB, b *Broker) (n int) {
	t.Helper()
	for _, r := range b.Node.Replicas() {
		for _, prefix := range []string{"o/", "m/"} {
			must(t, r.Store.Iterate([]byte(prefix), func(_, _ []byte) error { n++; return nil }))
		}
	}
	return n
}

// TestGroupMetadata checks that group metadata survives a restart until it is deleted, and that
// calls from another epoch are fenced.
func TestGroupMetadata(t *testing.T) {
	dir := t.TempDir()
	b := open(t, dir)
	by := coordinatorEpoch(t, b, "/")
	read := func(want string) {
		t.Helper()
		value, err := b.ConsumerGroups.Metadata(by, "g")
		if err != nil || string(value) != want || (value == nil) != (want == "") {
			t.Errorf("metadata = %q, %v; want %q", value, err, want)
		}
	}
	read("")
	must(t, b.ConsumerGroups.PutMetadata(soon(t), by, "g", []byte("first")))
	read("first")
	shut(t, b)
	wantCode(t, b.ConsumerGroups.PutMetadata(soon(t), by, "g", []byte("late")), kernel.CodeFenced)

	b = open(t, dir)
	by = coordinatorEpoch(t, b, "/")
	groups := b.ConsumerGroups
	read("first")
	for _, stale := range []consumergroup.Epoch{{Tenant: "/"}, {Tenant: "/", Number: by.Number + 1}, {Tenant: "nowhere", Number: by.Number}} {
		wantCode(t, groups.PutMetadata(soon(t), stale, "g", nil), kernel.CodeFenced)
		wantCode(t, groups.Commit(stale, "g", []consumergroup.Offset{{}}), kernel.CodeFenced)
		wantCode(t, groups.DeleteOffsets(stale, "g"), kernel.CodeFenced)
		_, err := groups.Metadata(stale, "g")
		wantCode(t, err, kernel.CodeFenced)
	}
	read("first")
	for _, group := range []string{"", "a\x00b"} {
		wantCode(t, groups.PutMetadata(soon(t), by, group, nil), kernel.CodeInvalidName)
	}
	const limit = 9 << 20
	wantCode(t, groups.PutMetadata(soon(t), by, "g", make([]byte, limit+1)), kernel.CodeTooLarge)
	must(t, groups.PutMetadata(soon(t), by, "large", make([]byte, limit)))
	if _, names, err := groups.StoredGroups(by); err != nil || !slices.Equal(names, []string{"g", "large"}) {
		t.Errorf("groups with metadata = %v, %v; want g and large", names, err)
	}
	must(t, groups.PutMetadata(soon(t), by, "g", nil))
	read("")
}

// TestWriteOfAnotherTermIsRefused checks the fence behind a coordinator's writes.
func TestWriteOfAnotherTermIsRefused(t *testing.T) {
	b := open(t, t.TempDir())
	coordinatorEpoch(t, b, "/")
	l, _ := b.host.Leader(kernel.Location{Group: 1})
	_, err := l.Store().BeginPut(l.Term()+1, []kernel.KV{{Key: []byte("x")}})
	wantCode(t, err, kernel.CodeUnavailable)
}

func TestOffsetsOfDeletedTopicAreDeleted(t *testing.T) {
	b := open(t, t.TempDir())
	c := connect(t, b)
	var offsets []consumergroup.Offset
	for _, name := range []string{"deleted", "kept"} {
		topic, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: name, Partitions: 1})
		must(t, err)
		offsets = append(offsets, consumergroup.Offset{Topic: topic.ID, Offset: 7, LeaderEpoch: -1, Metadata: name})
	}
	must(t, c.CommitOffsets(coordinatorEpoch(t, b, "/").Number, "g", offsets))
	must(t, c.DeleteTopic(soon(t), "deleted"))
	if got, err := c.Offsets(soon(t), "g"); err != nil || !slices.Equal(got, offsets[1:]) {
		t.Errorf("offsets = %+v, %v; want %+v", got, err, offsets[1:])
	}
	until(t, "one key is left", func() bool { return consumerGroupKeys(t, b) == 1 })
}

func TestRecreatedTenantHasNoConsumerGroups(t *testing.T) {
	b := open(t, t.TempDir())
	groups := b.ConsumerGroups
	must(t, b.Topology.PutTenant(soon(t), kernel.Tenant{Name: "v"}))
	old := coordinatorEpoch(t, b, "v")
	must(t, groups.PutMetadata(soon(t), old, "g", []byte("members")))
	must(t, b.Topology.DropTenant(soon(t), "v"))
	must(t, b.Topology.PutTenant(soon(t), kernel.Tenant{Name: "v"}))
	wantCode(t, groups.PutMetadata(soon(t), old, "g", []byte("late")), kernel.CodeFenced)
	if list, err := groups.List(soon(t), "v", ""); err != nil || len(list) != 0 {
		t.Errorf("groups of the recreated tenant = %+v, %v; want none", list, err)
	}
	until(t, "no key is left", func() bool { return consumerGroupKeys(t, b) == 0 })
}
