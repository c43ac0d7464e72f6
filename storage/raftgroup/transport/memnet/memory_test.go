package memnet

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// TestPipelineToANodeThatCloses checks that pending appends fail without a panic when
// the target closes.
func TestPipelineToANodeThatCloses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMemory(time.Minute)
		from, to := m.Join("a"), m.Join("b")
		m.Join("a") // replaces from, so that Close does not disconnect it; every Close has this window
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
			t.Errorf("pending append: got %v, want ErrTransportShutdown", err)
		}
	})
}
