package memnet

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestPipelineToANodeThatCloses: what was still to be answered fails, and nothing panics.
func TestPipelineToANodeThatCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(time.Minute)
		from, to := m.Join("a"), m.Join("b")
		m.Join("a") // the former one is disconnected no more, as for a moment in any Close
		p, err := from.AppendEntriesPipeline("b", "b")
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		f, err := p.AppendEntries(&raft.AppendEntriesRequest{}, &raft.AppendEntriesResponse{})
		if err != nil {
			t.Fatal(err)
		}
		if err := to.(raft.WithClose).Close(); err != nil {
			t.Fatal(err)
		}
		if err := f.Error(); err != raft.ErrTransportShutdown {
			t.Errorf("it has ended with %v", err)
		}
	})
}
