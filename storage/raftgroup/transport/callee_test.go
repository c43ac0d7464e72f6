package transport

import (
	"bytes"
	"errors"
	"io"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// groupOnTwoNodes returns the transports of one group on two nodes, and the address of the callee.
func groupOnTwoNodes(t *testing.T) (caller, callee raft.Transport, to raft.ServerAddress) {
	t.Helper()
	a, b := startMux(t, nil), startMux(t, nil)
	caller, err := a.Group(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	callee, err = b.Group(1, 0)
	if err != nil {
		t.Fatal(err)
	}
	return caller, callee, raft.ServerAddress(b.cfg.Advertise)
}

// The callers are the library's own, so this test fails if a release of the library changes its format.
func TestCalleeUnderstandsEveryCallOfTheLibrary(t *testing.T) {
	caller, callee, to := groupOnTwoNodes(t)
	entry := &raft.Log{Index: 7, Term: 2, Data: []byte("data"), AppendedAt: time.Unix(1_700_000_000, 5).UTC()}
	calls := map[string]struct {
		request, response any
		checkpoint        string
	}{
		"append":   {request: &raft.AppendEntriesRequest{Entries: []*raft.Log{entry}}, response: &raft.AppendEntriesResponse{LastLog: 7}},
		"vote":     {request: &raft.RequestVoteRequest{Term: 3}, response: &raft.RequestVoteResponse{Granted: true}},
		"pre-vote": {request: &raft.RequestPreVoteRequest{Term: 4}, response: &raft.RequestPreVoteResponse{Granted: true}},
		"transfer": {request: &raft.TimeoutNowRequest{ID: []byte("a")}, response: &raft.TimeoutNowResponse{ID: []byte("b")}},
		"install":  {&raft.InstallSnapshotRequest{Size: 5}, &raft.InstallSnapshotResponse{Success: true}, "files"},
	}

	for name, c := range calls {
		for _, failure := range []error{nil, errors.New("the disk is full")} {
			got := reflect.New(reflect.TypeOf(c.response).Elem()).Interface()
			result := make(chan error, 1)
			go func() { result <- send(caller, to, c.request, got, c.checkpoint) }()

			rpc := <-callee.Consumer()
			if !reflect.DeepEqual(rpc.Command, c.request) {
				t.Errorf("%s: got the request %+v, want %+v", name, rpc.Command, c.request)
			}
			if c.checkpoint != "" {
				if data, err := io.ReadAll(rpc.Reader); string(data) != c.checkpoint {
					t.Errorf("%s: got the checkpoint %q (%v), want %q", name, data, err, c.checkpoint)
				}
			}
			rpc.Respond(c.response, failure)

			if err := <-result; !reflect.DeepEqual(err, failure) || !reflect.DeepEqual(got, c.response) {
				t.Errorf("%s: got %+v and the error %v, want %+v and %v", name, got, err, c.response, failure)
			}
		}
	}
}

// send makes the call that takes a request of this type.
func send(caller raft.Transport, to raft.ServerAddress, request, response any, checkpoint string) error {
	switch request := request.(type) {
	case *raft.AppendEntriesRequest:
		return caller.AppendEntries("b", to, request, response.(*raft.AppendEntriesResponse))
	case *raft.RequestVoteRequest:
		return caller.RequestVote("b", to, request, response.(*raft.RequestVoteResponse))
	case *raft.RequestPreVoteRequest:
		return caller.(raft.WithPreVote).RequestPreVote("b", to, request, response.(*raft.RequestPreVoteResponse))
	case *raft.TimeoutNowRequest:
		return caller.TimeoutNow("b", to, request, response.(*raft.TimeoutNowResponse))
	case *raft.InstallSnapshotRequest:
		return caller.InstallSnapshot("b", to, request, response.(*raft.InstallSnapshotResponse), bytes.NewBufferString(checkpoint))
	}
	return errors.ErrUnsupported
}

func TestLargeEntryIsNotCopiedWhileItArrives(t *testing.T) {
	caller, callee, to := groupOnTwoNodes(t)
	for _, size := range []int{4 << 20, 16 << 20, allocationStep + 1} {
		data := bytes.Repeat([]byte{7}, size)
		request := &raft.AppendEntriesRequest{Entries: []*raft.Log{{Data: data}}}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)

		result := make(chan error, 1)
		go func() { result <- caller.AppendEntries("b", to, request, new(raft.AppendEntriesResponse)) }()
		rpc := <-callee.Consumer()
		rpc.Respond(new(raft.AppendEntriesResponse), nil)
		if err := <-result; err != nil {
			t.Fatal(err)
		}

		runtime.ReadMemStats(&after)
		if !bytes.Equal(rpc.Command.(*raft.AppendEntriesRequest).Entries[0].Data, data) {
			t.Errorf("the entry of %d bytes has changed", size)
		}
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 3*uint64(size) {
			t.Errorf("an entry of %d bytes allocated %d, want at most three times its size", size, allocated)
		}
	}
}
