package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// segmentChunk is the number of segment bytes per message.
	segmentChunk = 256 << 10
	// maxSegmentStreams limits how many segments a node sends concurrently.
	maxSegmentStreams = 4
	// segmentStall is how long a receiver may stall before its stream is aborted to free
	// the slot.
	segmentStall = time.Minute
)

// ErrNoSegment means that no peer provided the segment. The error also matches
// fs.ErrNotExist if every peer reported that it does not have it.
var ErrNoSegment = errors.New("cluster: no other node has the segment")

// Segment reads a group's segment from another replica, starting at byte offset from.
// Successive calls rotate through the peers, because one copy may be corrupt. A failed
// read can be resumed at the offset it reached. Segment implements placement.Source.
func (n *Node) Segment(ctx context.Context, group uint32, id uint64, from int64) (io.ReadCloser, error) {
	list := n.others()
	turn, without := int(n.asked.Add(1)), 0
	errs := []error{ErrNoSegment}
	for i := range list {
		p := list[(turn+i)%len(list)]
		r, err := n.openRemote(ctx, p, segmentRequest{Group: group, ID: id, From: from})
		if err == nil {
			return r, nil
		}
		if status.Code(err) == codes.NotFound {
			without++
		}
		errs = append(errs, fmt.Errorf("node %s: %w", p.Node, err))
	}
	if without == len(list) && without > 0 {
		errs = append(errs, fs.ErrNotExist)
	}
	return nil, errors.Join(errs...)
}

// openRemote opens a segment on a peer and reads its first chunk.
func (n *Node) openRemote(ctx context.Context, p peer, req segmentRequest) (io.ReadCloser, error) {
	address, err := n.resolve(p.Raft)
	if err != nil {
		return nil, err
	}
	link, err := n.links.get(ctx, p.Raft, address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	s, err := link.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, methodSegment)
	if err == nil {
		err = s.SendMsg(req)
	}
	if err == nil {
		err = s.CloseSend()
	}
	r := &remoteSegment{stream: s, cancel: cancel}
	if err == nil {
		err = r.next()
	}
	if err != nil && err != io.EOF {
		cancel()
		n.links.check(p.Raft, link)
		return nil, err
	}
	r.err = err
	return r, nil
}

// remoteSegment reads a segment stream.
type remoteSegment struct {
	stream grpc.ClientStream
	cancel context.CancelFunc
	buf    chunk
	rest   []byte
	err    error
}

func (r *remoteSegment) next() error {
	r.rest = nil
	if err := r.stream.RecvMsg(&r.buf); err != nil {
		return err
	}
	r.rest = r.buf.b
	return nil
}

// Read implements io.Reader.
func (r *remoteSegment) Read(b []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err == nil {
			r.err = r.next()
		}
		if r.err != nil {
			return 0, r.err
		}
	}
	n := copy(b, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// Close implements io.Closer.
func (r *remoteSegment) Close() error {
	r.cancel()
	return nil
}

// answerSegment handles the Segment RPC.
func (n *Node) answerSegment(s grpc.ServerStream) error {
	from, err := callerOf(s.Context())
	if err != nil {
		return err
	}
	var req segmentRequest
	if err := s.RecvMsg(&req); err != nil {
		return err
	}
	g := n.replicas.Load().group(req.Group)
	if !n.knows(from) {
		return errNotMember(from) // the local catalog may be stale; the caller tries other peers and then retries
	}
	if from.Cluster == "" || from.Cluster != n.Self().Cluster || g == nil || g.Segment == nil || req.From < 0 {
		return fmt.Errorf("cluster: segment %d of group %d is not available on this node", req.ID, req.Group)
	}
	select {
	case n.sending <- struct{}{}:
		defer func() { <-n.sending }()
	case <-s.Context().Done():
		return s.Context().Err()
	}
	file, size, err := g.Segment(req.ID)
	if errors.Is(err, fs.ErrNotExist) {
		return status.Error(codes.NotFound, err.Error())
	}
	if err != nil {
		return err
	}
	sent, done := make(chan struct{}, 1), make(chan error, 1)
	n.sends.Go(func() {
		err := send(s, io.NewSectionReader(file, req.From, max(size-req.From, 0)), sent)
		done <- errors.Join(err, file.Close())
	})
	for {
		select {
		case <-sent:
		case err := <-done:
			return err
		case <-time.After(n.stall): // ending the stream unblocks send
			return status.Error(codes.DeadlineExceeded, "cluster: segment transfer timed out waiting for the receiver")
		}
	}
}

// send copies r to the stream and signals sent after each message.
func send(s grpc.ServerStream, r io.Reader, sent chan<- struct{}) error {
	for {
		// gRPC may retain the buffer, so each message gets a new one.
		c := &chunk{b: make([]byte, segmentChunk)}
		k, err := io.ReadFull(r, c.b)
		if k > 0 {
			c.b = c.b[:k]
			if err := s.SendMsg(c); err != nil {
				return err
			}
			select {
			case sent <- struct{}{}:
			default:
			}
		}
		switch {
		case err == io.EOF || err == io.ErrUnexpectedEOF:
			return nil
		case err != nil:
			return err
		}
	}
}
