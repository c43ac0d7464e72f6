package broker_test

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/brokertest"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// logTopic creates a topic and returns a function that appends batches to its partitions.
func logTopic(
	t *testing.T,
	c *broker.Conn,
	name string,
	partitions int32,
) (kt *kernel.Topic, put func(partition int32, values ...string)) {
	t.Helper()
	kt, err := c.CreateTopic(brokertest.Soon(t), topology.TopicSpec{
		Name:       name,
		Partitions: partitions,
		Retention:  kernel.RetainWeek,
	})
	brokertest.Must(t, err)
	p := brokertest.NewPublisher(t, c)
	n := 0
	return kt, func(partition int32, values ...string) {
		t.Helper()
		n++
		brokertest.Must(t, p.Raw.ToPartition(kt, partition, brokertest.BatchOf(values...), uint64(n)))
		if res := p.Outcomes.Wait(t, uint64(n)); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
}

// TestReadLogsChecksPermissions checks that a fetch fails without read permission.
func TestReadLogsChecksPermissions(t *testing.T) {
	b := brokertest.Open(t, t.TempDir())
	kt, put := logTopic(t, brokertest.Connect(t, b), "log", 1)
	put(0, "a")
	c := brokertest.ConnectAs(t, b, "reader", "", "", "log")
	r := &datagroup.LogRead{MaxBytes: 1 << 20, Parts: []datagroup.LogPart{{Topic: kt.ID, MaxBytes: 1 << 20}}}
	c.ReadLogs(brokertest.Soon(t), r)
	brokertest.Must(t, r.Parts[0].Err)

	if c.May(kernel.Write, topology.KindTopic, "log") || c.May(kernel.Configure, topology.KindTopic, "log") {
		t.Error("the reader may write to the topic or configure it, want neither")
	}
	if c.MayDo(kernel.OpDescribe, topology.KindTopic, "other") {
		t.Error("the reader has a permission on another topic, want none")
	}

	c = brokertest.ConnectAs(t, b, "writer", "", "log", "")
	r = &datagroup.LogRead{MaxBytes: 1 << 20, Parts: []datagroup.LogPart{{Topic: kt.ID, MaxBytes: 1 << 20}}}
	c.ReadLogs(brokertest.Soon(t), r)
	brokertest.WantCode(t, r.Parts[0].Err, kernel.CodeAccessRefused)

	a := c.LogOffsets(brokertest.Soon(t), []datagroup.LogQuery{{Topic: kt.ID}})
	brokertest.Must(t, a[0].Err) // any permission implies Describe
	a = brokertest.ConnectAs(t, b, "stranger", "", "other", "").LogOffsets(brokertest.Soon(t),
		[]datagroup.LogQuery{{Topic: kt.ID}})
	brokertest.WantCode(t, a[0].Err, kernel.CodeAccessRefused)
}
