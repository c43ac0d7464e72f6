package broker

import (
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/topology"
)

// logTopic creates a topic and returns a function that appends batches to its partitions.
func logTopic(t *testing.T, c *Conn, name string, partitions int32) (kt *kernel.Topic, put func(partition int32, values ...string)) {
	t.Helper()
	kt, err := c.CreateTopic(soon(t), topology.TopicSpec{Name: name, Partitions: partitions, Retention: kernel.RetainWeek})
	must(t, err)
	p := publisher(t, c)
	n := 0
	return kt, func(partition int32, values ...string) {
		t.Helper()
		n++
		must(t, p.p.ToPartition(kt, partition, batchOf(values...), uint64(n)))
		if res := p.done.wait(t, uint64(n)); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
}

// TestReadLogsChecksPermissions checks that a fetch fails without read permission.
func TestReadLogsChecksPermissions(t *testing.T) {
	b := open(t, t.TempDir())
	kt, put := logTopic(t, connect(t, b), "log", 1)
	put(0, "a")
	c := userOf(t, b, "reader", "", "", "log")
	r := &datagroup.LogRead{MaxBytes: 1 << 20, Parts: []datagroup.LogPart{{Topic: kt.ID, MaxBytes: 1 << 20}}}
	c.ReadLogs(soon(t), r)
	must(t, r.Parts[0].Err)
	if acts := c.Actions(topology.KindTopic, "log"); !acts.Has(kernel.Read) || acts.Has(kernel.Write) || acts.Has(kernel.Configure) {
		t.Errorf("acts %b", acts)
	}
	if acts := c.Actions(topology.KindTopic, "other"); acts != 0 {
		t.Errorf("acts %b", acts)
	}
	c = userOf(t, b, "writer", "", "log", "")
	r = &datagroup.LogRead{MaxBytes: 1 << 20, Parts: []datagroup.LogPart{{Topic: kt.ID, MaxBytes: 1 << 20}}}
	c.ReadLogs(soon(t), r)
	wantCode(t, r.Parts[0].Err, kernel.CodeAccessRefused)
	a := c.LogOffsets(soon(t), []datagroup.LogQuery{{Topic: kt.ID}})
	wantCode(t, a[0].Err, kernel.CodeAccessRefused)
}
