package java

import (
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/zones"
)

func TestConsumerReadsInItsZone(t *testing.T) {
	needJava(t)
	zones.Check(t, func(bootstrap string) func() string {
		return zones.StartProcess(t, "",
			harness.Java(t, "kafka", harness.SmallJVM, "ZoneConsumer", bootstrap, harness.ClusterUser, harness.ClusterPassword,
				zones.Topic, strconv.Itoa(zones.Partitions), zones.Zone))
	})
}
