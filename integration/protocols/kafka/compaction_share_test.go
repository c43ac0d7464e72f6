package kafka

import (
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// compact makes the fixture's topic a compacted one.
func (f *shareFixture) compact() {
	f.t.Helper()
	configs := []kadm.AlterConfig{setConfig("cleanup.policy", "compact"), setConfig("max.compaction.lag.ms", "1")}
	must(f.t, altered(admin(f.t, f.at).AlterTopicConfigs(f.ctx, configs, f.topic)))
}

// A share consumer that starts on a compacted topic gets each key's last value once, also
// after a crash, and leaves no lag.
func TestShareConsumerOfCompactedTopic(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	b := harness.Start(t)
	f := newShareFixture(t, b.Addresses, 1, "share.auto.offset.reset", "earliest")

	const updates, end = 5000, 5002
	records, want := keyedRecords(f.topic, "first=1"), map[string]int64{"first": 0, "deleted": end - 1}
	for i := 1; i <= updates; i++ {
		key := fmt.Sprint(i / 100) // leaves gaps of 99 offsets
		records, want[key] = append(records, keyedRecords(f.topic, key+"=v")...), int64(i)
	}

	produce(f.ctx, t, f.cl, append(records, keyedRecords(f.topic, "deleted")...)...)
	f.compact()
	compacted := func() bool {
		n := 0
		must(t, readTo(f.ctx, f.at, f.topic, end-1, func(*kgo.Record) { n++ }))
		return n == len(want)
	}

	wait.For(wait.Within(t, longTimeout), "the topic is compacted", compacted)
	b.Kill()
	b.Run()
	f.cl = b.DialKafka(t) // the library does not repeat every request that finds its connection closed
	wait.For(wait.Within(t, longTimeout), "the topic is compacted after the restart", compacted)

	for _, limit := range []int32{1, 500} {
		f.group = harness.Name("share")
		f.want("IncrementalAlterConfigs", f.configure("share.auto.offset.reset", "earliest"), nil)
		cl, got := b.DialKafka(t, kgo.ShareGroup(f.group), kgo.ConsumeTopics(f.topic),
			kgo.ShareMaxRecords(limit)), map[string]int64{}
		for len(got) < len(want) {
			fetches := cl.PollFetches(f.ctx)
			must(t, fetches.Err())
			for r := range fetches.RecordsAll() {
				if _, again := got[string(r.Key)]; again || (r.Value == nil) != (string(r.Key) == "deleted") {
					t.Fatalf("key %s: got value %q, seen before: %v; want one delivery, and a null value only for the tombstone",
						r.Key, r.Value, again)
				}
				got[string(r.Key)] = r.Offset
				r.Ack(kgo.AckAccept)
			}
		}

		must(t, cl.FlushAcks(f.ctx))
		if !maps.Equal(got, want) {
			t.Fatalf("offsets by key with max_records %d: got %v, want %v", limit, got, want)
		}
		wait.For(wait.Within(t, longTimeout), "the group has no lag", func() bool { return f.position(0) == [2]int64{end, 0} })
	}
}

// Compaction may remove records that a member holds. The member can still acknowledge them,
// and one that is released is not delivered again.
func TestCompactionOfAcquiredRecords(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	f := newShareFixture(t, shared, 1, "share.auto.offset.reset", "earliest", "share.record.lock.duration.ms", "600000")

	produce(f.ctx, t, f.cl, keyedRecords(f.topic, "b=0"+strings.Repeat(" a=x", 4)+" a=5")...)
	m, other := f.newMember(), f.newMember()
	m.wantRecords("0/0#1 0/1#1 0/2#1 0/3#1")

	f.compact()
	awaitContents(f.ctx, t, shared, f.topic, 5, "0:b=0 5:a=5")
	f.want("release", m.ack(1, 1, release), nil)
	other.wantRecords("0/5#1")
	f.want("ack of removed records", m.ack(2, 3, accept, reject), nil)
	f.want("ack", m.ack(0, 0, accept), nil)
	f.want("ack", other.ack(5, 5, accept), nil)
	f.wantPosition(0, 6, 0)
}
