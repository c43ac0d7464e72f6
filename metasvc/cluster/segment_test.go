package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
)

// file is a segment in memory.
type file struct{ *bytes.Reader }

func (file) Close() error { return nil }

// holds makes the node serve the given segments, indexed by ID.
func (m *member) holds(segments map[uint64][]byte, opened *atomic.Int32) {
	r := *m.node.replicas.Load()
	r.Groups = slices.Clone(r.Groups)
	r.Groups[1].Segment = func(_ string, id uint64) (Segment, int64, error) {
		b, ok := segments[id]
		if !ok {
			return nil, 0, fmt.Errorf("segment %d: %w", id, fs.ErrNotExist)
		}
		opened.Add(1)
		return file{bytes.NewReader(b)}, int64(len(b)), nil
	}
	m.node.replicas.Store(&r)
}

// TestFetchSegmentFromPeers checks that a segment is fetched from any offset, that calls
// rotate among the peers that have it, and that ErrNotExist is returned only if every
// peer reports it missing.
func TestFetchSegmentFromPeers(t *testing.T) {
	list := startThreeNodes(t)
	content := bytes.Repeat([]byte("0123456789"), 60_000)
	var opened [3]atomic.Int32
	list[0].holds(nil, &opened[0])
	list[1].holds(map[uint64][]byte{1: content, 2: content}, &opened[1])
	list[2].holds(map[uint64][]byte{2: content}, &opened[2])
	get := func(id uint64, from int64) ([]byte, error) {
		r, err := list[0].node.Segment(t.Context(), placedGroup, id, from)
		if err != nil {
			return nil, err
		}
		b, err := io.ReadAll(r)
		return b, errors.Join(err, r.Close())
	}

	for range 4 {
		for _, from := range []int64{0, 300_001, int64(len(content))} {
			if b, err := get(1, from); err != nil || !bytes.Equal(b, content[from:]) {
				t.Fatalf("read %d bytes from offset %d (error: %v), want the rest of the segment", len(b), from, err)
			}
		}
	}

	for range 4 {
		if _, err := get(2, 0); err != nil {
			t.Fatal(err)
		}
		_, _ = get(3, 0) // a request for another segment must not take the turn of the second peer
	}

	if opened[1].Load() != 14 || opened[2].Load() != 2 {
		t.Fatalf("peers served %d and %d requests, want 14 and 2", opened[1].Load(), opened[2].Load())
	}
	if _, err := get(3, 0); !errors.Is(err, ErrNoSegment) || !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("segment missing on all peers: got %v, want ErrNoSegment and ErrNotExist", err)
	}

	list[2].stop()
	if _, err := get(3, 0); !errors.Is(err, ErrNoSegment) || errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("segment missing with one peer down: got %v, want ErrNoSegment without ErrNotExist", err)
	}
}

// notifyingSegment signals on a channel when it is closed.
type notifyingSegment struct {
	*bytes.Reader
	closed chan<- struct{}
}

func (p notifyingSegment) Close() error {
	p.closed <- struct{}{}
	return nil
}

// TestSentSegmentIsClosed checks that the sender closes a segment after a full read,
// after a read at or past its end, and when the receiver stops early.
func TestSentSegmentIsClosed(t *testing.T) {
	list := startThreeNodes(t)
	content := make([]byte, 8<<20)
	closed := make(chan struct{}, 1)
	r := *list[1].node.replicas.Load()
	r.Groups = slices.Clone(r.Groups)
	r.Groups[1].Segment = func(string, uint64) (Segment, int64, error) {
		return notifyingSegment{bytes.NewReader(content), closed}, int64(len(content)), nil
	}
	list[1].node.replicas.Store(&r)
	for _, from := range []int64{0, int64(len(content)), int64(len(content)) + 1, 5} {
		s, err := list[0].node.Segment(t.Context(), placedGroup, 7, from)
		if err != nil {
			t.Fatal(err)
		}
		if from == 5 {
			_, err = io.ReadFull(s, make([]byte, 10))
		} else {
			var b []byte
			b, err = io.ReadAll(s)
			if want := max(int64(len(content))-from, 0); int64(len(b)) != want {
				t.Errorf("read %d bytes from offset %d, want %d", len(b), from, want)
			}
		}
		if err != nil {
			t.Error(err)
		}
		_ = s.Close()
		<-closed
	}
}

// TestStalledSegmentStreamsTimeOut checks that unread segment streams release their
// slots, so that other nodes can still fetch segments.
func TestStalledSegmentStreamsTimeOut(t *testing.T) {
	list := startThreeNodes(t)
	content := make([]byte, 8<<20)
	closed := make(chan struct{}, 1024)
	r := *list[1].node.replicas.Load()
	r.Groups = slices.Clone(r.Groups)
	r.Groups[1].Segment = func(string, uint64) (Segment, int64, error) {
		return notifyingSegment{bytes.NewReader(content), closed}, int64(len(content)), nil
	}
	list[1].node.stall = 200 * time.Millisecond
	list[1].node.replicas.Store(&r)
	id := list[1].node.Self()
	k, err := list[2].node.links.get(t.Context(), id.Raft, id.Address)
	if err != nil {
		t.Fatal(err)
	}

	for range maxSegmentStreams {
		if _, err := clusterpb.NewNodeClient(k.conn).Segment(t.Context(),
			&clusterpb.SegmentRequest{Group: placedGroup, Id: 7}); err != nil {
			t.Fatal(err)
		}
	}

	for range maxSegmentStreams {
		<-closed
	}
	var got int64 // resume offset: on a busy machine this stream may time out too
	until(t, "another node fetches the whole segment", func() bool {
		s, err := list[0].node.Segment(t.Context(), placedGroup, 7, got)
		if err != nil {
			return false
		}
		defer s.Close()
		n, _ := io.Copy(io.Discard, s)
		got += n
		return got == int64(len(content))
	})
}
