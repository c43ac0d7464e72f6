package kafka

import (
	"context"
	"errors"
	"net"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup"
)

// syncingOffsets is a fakeNode whose offset writes wait until the test syncs.
type syncingOffsets struct {
	*fakeClient
	outcomes chan error
}

func (n *syncingOffsets) Connect(id kernel.Identity, info kernel.ConnectionInfo, closed func(error)) (*client, error) {
	c, err := n.fakeNode.Connect(id, info, closed)
	c.offsets = n
	return c, err
}

func (n *syncingOffsets) CommitOffsets(epoch uint64, group string, offsets []consumergroup.Offset) error {
	if err := <-n.outcomes; err != nil {
		return err
	}
	return n.fakeClient.CommitOffsets(epoch, group, offsets)
}

// committer is a client of a syncingOffsets with the topic "t".
type committer struct {
	*peer
	node   *syncingOffsets
	server *Server
}

func runCommitter(t *testing.T, test func(*testing.T, *committer)) {
	synctest.Test(t, func(t *testing.T) {
		n := &syncingOffsets{fakeClient: &fakeClient{fakeNode: newFake()}, outcomes: make(chan error)}
		services := n.node()
		services.logins = n
		s, err := newServer(services, Config{NodeID: 3})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Shutdown(t.Context()) })
		defer close(n.outcomes)

		c := &committer{peer: pipeTo(t, s), node: n, server: s}
		c.createTopic("t", 2)
		test(t, c)
	})
}

func pipeTo(t *testing.T, s *Server) *peer {
	near, far := net.Pipe()
	t.Cleanup(func() { _ = near.Close() })
	go s.serve(far)
	return &peer{t: t, nc: near}
}

// commit sends a request from outside the group "g", and returns once the server has nothing left to do.
func (c *committer) commit(partition int32, offset int64) {
	c.send(&kmsg.OffsetCommitRequest{
		Version:    7,
		Group:      "g",
		Generation: -1,
		Topics: []kmsg.OffsetCommitRequestTopic{{
			Topic:      "t",
			Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Partition: partition, Offset: offset}},
		}},
	})
	synctest.Wait()
}

// sync ends one write with each outcome.
func (c *committer) sync(outcomes ...error) {
	for _, err := range outcomes {
		c.node.outcomes <- err
	}
	synctest.Wait()
}

// expect reads the responses to consecutive commits, of which last is the final one.
func (c *committer) expect(last int32, want ...int16) {
	c.t.Helper()
	var got []int16
	for i := range want {
		resp := &kmsg.OffsetCommitResponse{Version: 7}
		c.receive(last-int32(len(want)-1-i), resp)
		got = append(got, resp.Topics[0].Partitions[0].ErrorCode)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("error codes of the commits: got %v, want %v", got, want)
	}
}

func TestPipelinedCommitsShareASyncAndPrecedeLaterRequests(t *testing.T) {
	runCommitter(t, func(t *testing.T, c *committer) {
		const commits = 200
		for offset := int64(commits); offset > 0; offset-- { // the last offset wins, not the highest
			c.commit(0, offset)
		}
		fetch := c.send(&kmsg.OffsetFetchRequest{Version: 5, Group: "g"})
		synctest.Wait()

		c.sync(nil, nil)

		c.expect(fetch-1, make([]int16, commits)...)
		resp := &kmsg.OffsetFetchResponse{Version: 5}
		c.receive(fetch, resp)
		if len(resp.Topics) != 1 || resp.Topics[0].Partitions[0].Offset != 1 {
			t.Errorf("fetched offsets: got %+v, want the offset 1", resp.Topics)
		}
	})
}

func TestMergedCommitsGetTheirOwnErrors(t *testing.T) {
	fenced, unknown := kerr.NotCoordinator.Code, kerr.UnknownTopicOrPartition.Code
	full := &consumergroup.FullError{Err: errors.New("full"), New: []bool{false, true}}
	for outcome, want := range map[error][]int16{
		kernel.NewError(kernel.CodeFenced, "fenced"): {0, fenced, unknown, fenced, fenced},
		full: {0, 0, unknown, commitCode(full), 0},
	} {
		runCommitter(t, func(_ *testing.T, c *committer) {
			for _, partition := range []int32{0, 0, 9, 1, 0} {
				c.commit(partition, 1)
			}

			c.sync(nil, outcome)

			c.expect(c.num, want...)
		})
	}
}

func TestQueuedCommitIsFencedByANewMember(t *testing.T) {
	runCommitter(t, func(t *testing.T, c *committer) {
		c.commit(0, 1)
		c.commit(0, 2)

		stableGroup(t, pipeTo(t, c.server), "g")
		c.sync(nil)

		c.expect(c.num, 0, kerr.UnknownMemberID.Code)
	})
}

func TestQueuedCommitsAreStoredAfterTheClientCloses(t *testing.T) {
	runCommitter(t, func(t *testing.T, c *committer) {
		c.commit(0, 1)
		c.commit(0, 2)

		_ = c.nc.Close()
		c.sync(nil, nil)

		if got, _ := c.node.Offsets(t.Context(), "g"); len(got) != 1 || got[0].Offset != 2 {
			t.Errorf("stored offsets: got %+v, want the offset 2", got)
		}
	})
}

// formerCoordinator is a node that forwards to the server of a committer.
type formerCoordinator struct {
	*fakeNode
	to *committer
}

func (formerCoordinator) Coordinate(string) (consumergroup.Epoch, context.Context, error) {
	return consumergroup.Epoch{}, nil, errors.New("not the coordinator")
}

func (n formerCoordinator) Forward(ctx context.Context, id kernel.Identity, host string, frame []byte) ([]byte, error) {
	client, err := n.to.node.Connect(id, kernel.ConnectionInfo{}, func(error) {})
	if err != nil {
		return nil, err
	}
	return n.to.server.handleForwarded(ctx, client, host, frame)
}

func TestForwardedCommitsShareASyncAndGetTheirOwnErrors(t *testing.T) {
	runCommitter(t, func(t *testing.T, c *committer) {
		services := c.node.node()
		services.groups = formerCoordinator{c.node.fakeNode, c}
		s, err := newServer(services, Config{NodeID: 4})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Shutdown(t.Context()) })
		c.peer = pipeTo(t, s)

		for i, partition := range []int32{0, 0, 9, 0, 0} {
			c.commit(partition, int64(10-i))
		}
		c.send(&kmsg.OffsetCommitRequest{
			Version:  7,
			Group:    "g",
			MemberID: "fenced",
			Topics:   []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: make([]kmsg.OffsetCommitRequestTopicPartition, 1)}},
		})
		synctest.Wait()
		c.sync(nil, nil)

		c.expect(c.num, 0, 0, kerr.UnknownTopicOrPartition.Code, 0, 0, kerr.UnknownMemberID.Code)
		if got, _ := c.node.Offsets(t.Context(), "g"); len(got) != 1 || got[0].Offset != 6 {
			t.Errorf("stored offsets: got %+v, want the offset 6", got)
		}
	})
}
