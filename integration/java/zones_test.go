package java

import (
	"strconv"
	"testing"

	"github.com/trivium-mq/trivium/integration/harness"
	"github.com/trivium-mq/trivium/integration/zones"
)

func TestConsumerReadsInItsZone(t *testing.T) {
	needJava(t)
	zones.Check(t, func(bootstrap string) func() string {
		return zones.StartProcess(t, "",
			harness.Java(t, "kafka", harness.SmallJVM, "ZoneConsumer", bootstrap, harness.ClusterUser, harness.ClusterPassword,
				zones.Topic, strconv.Itoa(zones.Partitions), zones.Zone))
	})
}
