package store

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// fleet is offline sessions with one filter each, and the messages that wait for them.
type fleet struct{ filters, sessionsPerFilter, messagesPerFilter int }

// backlogLayout stores the backlog of a fleet, and returns what it keeps in memory.
type backlogLayout func(*testing.B, *Replica, fleet) any

// BenchmarkBacklogLayouts compares ways to store the backlogs of offline MQTT sessions on a real
// replica. docs/internals/data-path.md has the results. Run it with -benchtime=1x.
func BenchmarkBacklogLayouts(b *testing.B) {
	for _, f := range []fleet{{100_000, 1, 1}, {1, 10_000, 1}, {1, 10_000, 100}} {
		name := fmt.Sprintf("%d filters, %d sessions, %d messages/", f.filters, f.sessionsPerFilter, f.messagesPerFilter)
		b.Run(name+"filter index", func(b *testing.B) { measureLayout(b, f, indexedLog(1)) })
		b.Run(name+"session index", func(b *testing.B) { measureLayout(b, f, indexedLog(f.sessionsPerFilter)) })
		b.Run(name+"partitions", func(b *testing.B) { measureLayout(b, f, partitionPerFilter) })
	}
}

func measureLayout(b *testing.B, f fleet, layout backlogLayout) {
	n := newNode(b, vfs.OS(), b.TempDir())
	var err error
	n.kv, err = kv.Open(b.TempDir(), nil)
	must(b, err)
	defer n.kv.Close()
	g := n.open()
	defer n.close(g)
	heap := func() float64 {
		runtime.GC()
		runtime.GC() // empties the pools
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc)
	}

	checkpoint := func(name string) {
		start := time.Now()
		_, err := g.Checkpoint(soon(b))
		must(b, err)
		must(b, g.awaitFlush(soon(b)))
		b.ReportMetric(time.Since(start).Seconds()*1000, name+"-ms")
	}

	files := func() (size float64) { // of checkpoints and their KV state
		must(b, filepath.Walk(filepath.Join(n.dir, "p1"), func(name string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() && filepath.Ext(name) != ".seg" {
				size += float64(info.Size())
			}
			return err
		}))
		return size
	}

	heapBefore, cpuBefore := heap(), cpuSeconds()
	state := layout(b, g, f)
	b.ReportMetric(cpuSeconds()-cpuBefore, "cpu-s")
	checkpoint("first-checkpoint")

	first := files()
	checkpoint("next-checkpoint")
	b.ReportMetric(first/1024, "first-checkpoint-KiB")
	b.ReportMetric((files()-first)/1024, "next-checkpoint-KiB")
	b.ReportMetric((heap()-heapBefore)/1024, "heap-KiB")
	runtime.KeepAlive(state)
}

// appendBacklog appends the messages of each filter to the partition that target returns.
func appendBacklog(b *testing.B, g *Replica, f fleet, target func(filter int) PartitionID) {
	a := newAnswers()
	for i := range f.filters * f.messagesPerFilter {
		r := &kernel.Record{Key: fmt.Appendf(nil, "dev/%d/cmd", i%f.filters), Value: make([]byte, 100)}
		must(b, g.Append(g.Targets(target(i%f.filters)), r, a, uint64(i%1000)))
		if i%1000 == 999 || i == f.filters*f.messagesPerFilter-1 {
			a.wait(b, i%1000+1)
			a = newAnswers()
		}
	}
}

// indexedLog has one partition, and the given number of offset lists for each filter.
func indexedLog(lists int) backlogLayout {
	return func(b *testing.B, g *Replica, f fleet) any {
		parts, err := g.CreatePartitions(soon(b), topicN(1), []PartitionSpec{{Retention: kernel.RetainDay}}, 1)
		must(b, err)
		appendBacklog(b, g, f, func(int) PartitionID { return parts[0] })
		index := make(map[string][]int64)
		var puts []kernel.KV
		for i := range f.filters * lists {
			name := fmt.Sprintf("dev/%d/cmd", i)
			var block []byte
			for m := range f.messagesPerFilter {
				index[name] = append(index[name], int64(m*f.filters+i%f.filters))
				block = binary.AppendUvarint(block, uint64(f.filters))
			}
			puts = append(puts, kernel.KV{Key: binary.BigEndian.AppendUint64([]byte(name), uint64(i)), Value: block})
		}

		for chunk := range slices.Chunk(puts, 1000) {
			must(b, g.Put(b.Context(), chunk))
		}
		return index
	}
}

// partitionPerFilter has a partition for each filter and a share group for each session.
func partitionPerFilter(b *testing.B, g *Replica, f fleet) any {
	topic := func(filter int) (id kernel.TopicID) {
		binary.BigEndian.PutUint64(id[:], uint64(filter+1))
		return id
	}

	batch := g.NewBatch(g.leading.Load())
	for i := range f.filters * f.sessionsPerFilter {
		if i < f.filters {
			batch.CreatePartitions(&kernel.Topic{ID: topic(i)}, []int32{0}, kernel.RetainUsed, 1)
		}
		addr := kernel.ShareGroupAddress{
			Tenant: "/",
			Group:  fmt.Sprint("device-", i),
			Topic:  fmt.Sprintf("dev/%d/cmd", i%f.filters),
		}

		batch.CreateShareGroup(ShareGroupSpec{Topic: topic(i % f.filters), Address: addr, Owner: true, FromStart: true}, 1)
		if i%1000 == 999 {
			must(b, batch.Commit(b.Context()))
			batch = g.NewBatch(g.leading.Load())
		}
	}

	appendBacklog(b, g, f, func(filter int) PartitionID { return g.partitions(topic(filter))[0].ID })
	return nil
}
