package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Raft stops reading the responses of a pipeline after these, while another of its goroutines may
// go on sending.
func TestPipelineFailsSendsAfterRaftStopsReading(t *testing.T) {
	for name, response := range map[string]raft.AppendEntriesResponse{
		"rejection":  {Term: 1},
		"later term": {Term: 2, Success: true},
	} {
		t.Run(name, func(t *testing.T) {
			a, b := startMux(t, nil), startMux(t, nil)
			client, _ := a.Group(1, 0)
			server, _ := b.Group(1, 0)
			go func() {
				for {
					select {
					case rpc := <-server.Consumer():
						rpc.Respond(&response, nil)
					case <-t.Context().Done():
						return
					}
				}
			}()

			p, err := client.AppendEntriesPipeline("b", raft.ServerAddress(b.cfg.Advertise))
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			failed := make(chan struct{})
			go func() {
				defer close(failed)
				for {
					if _, err := p.AppendEntries(&raft.AppendEntriesRequest{Term: 1, PrevLogEntry: 1},
						new(raft.AppendEntriesResponse)); err != nil {
						return
					}
				}
			}()

			if got := (<-p.Consumer()).Response(); got.Term != response.Term || got.Success != response.Success {
				t.Errorf("got the response %+v, want %+v", got, response)
			}

			select {
			case <-failed:
			case <-time.After(30 * time.Second):
				t.Error("a send is blocked, want it to fail")
			}
		})
	}
}
