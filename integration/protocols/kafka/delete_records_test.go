package kafka

import (
	"context"
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// deleteBelow deletes the records of partition 0 below offset and returns the low watermark.
func deleteBelow(ctx context.Context, adm *kadm.Client, topic string, offset int64) (int64, error) {
	deleted, err := adm.DeleteRecords(ctx, kadm.Offsets{topic: {0: {Topic: topic, At: offset}}})
	return deleted[topic][0].LowWatermark, errors.Join(err, deleted.Error())
}

func TestDeleteRecords(t *testing.T) {
	t.Parallel()
	b, ctx := harness.Start(t), limited(t)
	cl := b.DialKafka(t)
	adm := kadm.NewClient(cl)

	topic := configuredTopic(ctx, t, adm, "retention.ms", "-1")
	produce(ctx, t, cl, keyedRecords(topic, "a=0 b=1 c=2 d=3")...)
	for _, c := range []struct {
		offset, low int64
		err         error
	}{{2, 2, nil}, {1, 2, nil}, {5, -1, kerr.OffsetOutOfRange}, {-2, -1, kerr.OffsetOutOfRange}} {
		if low, err := deleteBelow(ctx, adm, topic, c.offset); low != c.low || !errors.Is(err, c.err) {
			t.Errorf("delete below %d = %d, %v; want %d, %v", c.offset, low, err, c.low, c.err)
		}
	}

	b.Kill()
	b.Run()
	awaitContents(ctx, t, b.Addresses, topic, 3, "2:c=2 3:d=3")
	if low, err := deleteBelow(ctx, admin(t, b.Addresses), topic, -1); low != 4 || err != nil {
		t.Errorf("delete below the high watermark = %d, %v; want 4", low, err)
	}
}

func TestDeleteRecordsKeepsProtectedRecords(t *testing.T) {
	t.Parallel()
	ctx, cl := limited(t), shared.DialKafka(t)
	adm := kadm.NewClient(cl)
	if _, err := deleteBelow(ctx, adm,
		configuredTopic(ctx, t, adm, "cleanup.policy", "compact"), 0); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("delete from a compacted topic: got %v, want POLICY_VIOLATION", err)
	}

	queue := harness.Name("queue")
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, queue)
	produce(ctx, t, cl, keyedRecords(queue, "a=0 b=1")...)
	_, _, err := ch.Get(queue, true)
	must(t, err)

	if low, err := deleteBelow(ctx, adm, queue, 1); low != 1 || err != nil {
		t.Errorf("delete an acknowledged message = %d, %v; want 1", low, err)
	}
	if _, err := deleteBelow(ctx, adm, queue, 2); !errors.Is(err, kerr.PolicyViolation) {
		t.Errorf("delete an unacknowledged message: got %v, want POLICY_VIOLATION", err)
	}
}
