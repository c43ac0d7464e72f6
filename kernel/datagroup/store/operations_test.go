package store

import (
	"context"
	"math"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store/internal/fsm"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestMarkIfEmpty checks that a record appended after the emptiness check prevents the mark.
func TestMarkIfEmpty(t *testing.T) {
	both(t, func(t *testing.T, g *Replica) {
		parts, id := queue(t, g, 1, 2, kernel.RetainDay)
		ends := []fsm.PartitionEnd{{Partition: parts[0]}, {Partition: parts[1]}}

		publish(t, g, g.Targets(parts[1]), 0, 1)
		for range 2 { // a command may be applied twice
			_, err := g.do(soon(t), fsm.MarkCommand(id, 2, ends, 0))
			code(t, err, kernel.CodePrecondition)
		}

		code(t, g.MarkIfEmpty(soon(t), id, 1), kernel.CodePrecondition)
		s := newSink()
		c := join(t, g, id, kernel.ConsumerOptions{}, s)
		c.Credit(1)
		s.wait(t, 1)
		code(t, g.MarkIfEmpty(soon(t), id, 1), kernel.CodePrecondition) // the record is unacked
		c.Settle(kernel.Accept, s.list[0].partition, 0, 0)
		must(t, g.MarkIfEmpty(soon(t), id, 1))
		must(t, g.Mark(soon(t), id, 4))

		if got := g.ShareGroups()[0].Marks; got != 5 {
			t.Errorf("marks = %d, want 5", got)
		}

		must(t, g.DropGroup(soon(t), id, 9))
		code(t, g.MarkIfEmpty(soon(t), id, 1), kernel.CodeNotFound)
		code(t, g.Mark(soon(t), id, 1), kernel.CodeNotFound)
	})
}

// TestRepeatedPurgeWaitsForTheLog checks that a purge that finds nothing ready does not
// succeed while an earlier purge is still uncommitted.
func TestRepeatedPurgeWaitsForTheLog(t *testing.T) {
	fs := vfstest.NewFault(vfstest.NewMem())
	n := newNode(t, fs, "/data")
	g := n.open()
	defer n.close(g)
	parts, id := queue(t, g, 1, 1, kernel.RetainDay)
	publish(t, g, g.Targets(parts[0]), 0, 10)
	ends := g.Ends(topicN(1))

	stalled := make(chan struct{})
	fs.Add(vfstest.Rule{Op: vfstest.OpWrite, Before: func(vfstest.Op, string) { <-stalled }})
	impatient, cancel := context.WithCancel(t.Context())
	cancel()
	_, first := g.Purge(impatient, id)
	_, second := g.PurgeBelow(impatient, id, ends, math.MaxInt64)
	close(stalled)
	code(t, first, kernel.CodeUnknown)

	if second == nil {
		t.Error("second purge succeeded before the first was persisted, want an error")
	}

	if _, err := g.PurgeBelow(soon(t), id, ends, math.MaxInt64); err != nil {
		t.Error(err)
	}
}
