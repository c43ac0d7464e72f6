package names

import (
	"errors"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestLegalKafkaNamesAreDistinctTopics(t *testing.T) {
	ctx := limited(t)
	admin := kadm.NewClient(full.kafka(t))

	suffix := harness.Name("")
	names := []string{
		"ad", "a_x64", "a_x5Fx64", "builds_x86_64", "a_x00", "a_x2F", "a_x5Fx2F", "a_x23", "_x24share_x2Fg_x2Ft", "amq.events",
	}
	for _, name := range names {
		name += suffix
		if _, err := admin.DeleteTopic(ctx, name); !errors.Is(err, kerr.UnknownTopicOrPartition) {
			t.Errorf("delete of absent topic %s: got %v, want UNKNOWN_TOPIC_OR_PARTITION", name, err)
		}
		if _, err := admin.CreateTopic(ctx, 1, 1, nil, name); err != nil {
			t.Fatalf("create %s: %v", name, err)
		}
		harness.Must(t, full.produce(t, name, name))
	}

	listed, err := admin.ListTopics(ctx)
	harness.Must(t, err)
	for _, name := range names {
		name += suffix
		if !listed.Has(name) {
			t.Errorf("topics: got %q, want %s among them", listed.Names(), name)
		}
		equal(t, "records of "+name, full.fetch(t, name), name)
	}

	queue := "builds_x86_64" + suffix
	harness.Must(t, full.declare(t, queue, nil))
	equal(t, "queue of the same name", full.drain(t, queue), queue)
}
