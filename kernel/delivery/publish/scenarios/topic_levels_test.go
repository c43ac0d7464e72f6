package scenarios

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/delivery/publish"
)

func TestRetainedMessageAboveALoweredLevelLimitCanBeReadAndDeleted(t *testing.T) {
	const topic = "a/b/c/d"
	dir := t.TempDir()
	b := brokertest.Open(t, dir)
	brokertest.Must(t, brokertest.NewPublisher(t, brokertest.Connect(t, b)).Retain(topic, "old"))
	brokertest.Close(t, b)

	b = brokertest.Open(t, dir, func(c *broker.Config) { c.Limits.Sessions.FilterLevels = 3 })
	c := brokertest.Connect(t, b)
	p := brokertest.NewPublisher(t, c)
	stored := func() (value string) {
		brokertest.Must(t, b.Retained.Browse(brokertest.Soon(t), c.Client, "#", "", func(_ string, r *kernel.Record) bool {
			value += string(r.Value)
			return true
		}))
		return value
	}

	if err := p.Retain(topic, "new"); !publish.IsTooManyLevels(err) || stored() != "old" {
		t.Errorf("a new message: got %v and the stored value %q, want too many levels and the old value", err, stored())
	}
	if err := p.Retain(topic, ""); err != nil || stored() != "" {
		t.Errorf("the deletion: got %v and the stored value %q, want neither", err, stored())
	}
	for _, absent := range []string{topic, topic + "/e", "$x/b/c/d"} {
		if err := p.Retain(absent, ""); !publish.IsTooManyLevels(err) {
			t.Errorf("a deletion of %s, which has no message: got %v, want too many levels", absent, err)
		}
	}
}
