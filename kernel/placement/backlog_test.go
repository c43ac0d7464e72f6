package placement

import (
	"context"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/vfs/vfstest"
)

// TestRepeatedPurgeWaitsForTheLog: a purge that finds nothing ready, as an earlier one is still
// on its way into the log, is not done before that one is.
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
	_, second := g.PurgeBelow(impatient, id, ends)
	close(stalled)
	code(t, first, kernel.CodeUnknown)
	if second == nil {
		t.Error("it is told to be done while nothing of it is written")
	}
	if _, err := g.PurgeBelow(soon(t), id, ends); err != nil {
		t.Error(err)
	}
}
