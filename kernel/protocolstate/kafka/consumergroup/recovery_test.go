package consumergroup

import (
	"context"
	"errors"
	"maps"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
)

var errRefused = errors.New("refused")

// fakeHome lists groups, and records their resets. It refuses that of the group "refused".
type fakeHome struct {
	pb.ConsumerGroupsClient
	groups []*pb.Group
	resets map[string]int64
}

func (h *fakeHome) List(context.Context, *pb.ListRequest, ...grpc.CallOption) (*pb.ListResponse, error) {
	return proto.CloneOf(&pb.ListResponse{Groups: h.groups}), nil
}

func (h *fakeHome) Reset(_ context.Context, req *pb.ResetRequest, _ ...grpc.CallOption) (*kernelpb.Empty, error) {
	if string(req.Group) == "refused" {
		return nil, errRefused
	}
	h.resets[string(req.Group)] = req.Offsets[0].Offset
	return &kernelpb.Empty{}, nil
}

func TestLoweringGoesOnAfterAFailureAndKeepsLaterCommits(t *testing.T) {
	const end, recovered, now = 5, 1000, 2000
	topic := kernel.TopicID{1}
	group := func(name string, partition int32, offset, committed int64) *pb.Group {
		o := &pb.Offset{Topic: topic[:], Partition: partition, Offset: offset, CommitTime: committed}
		return &pb.Group{Name: []byte(name), Offsets: []*pb.Offset{o}}
	}
	home := &fakeHome{resets: map[string]int64{}}
	home.groups = []*pb.Group{
		group("refused", 0, end+1, recovered-1),
		group("beyond", 0, end+1, recovered-1),
		group("at the end", 0, end, recovered-1),
		group("another partition", 1, end+1, recovered-1),
		group("committed since", 0, end+1, recovered+1),
		group("another clock", 0, end+1, now+1),
	}

	s := &Service{cfg: Config{Logger: zerolog.Nop(), Now: func() time.Time { return time.UnixMilli(now) }}}
	ends := &recoveredEnds{Time: recovered, Partitions: []partitionEnd{{Topic: topic[:], End: end}}}
	if err := s.lowerTenant(t.Context(), home, &pb.Tenant{}, ends); !errors.Is(err, errRefused) {
		t.Errorf("the error: got %v, want %v", err, errRefused)
	}
	if want := map[string]int64{"beyond": end, "another clock": end}; !maps.Equal(home.resets, want) {
		t.Errorf("the lowered offsets: got %v, want %v", home.resets, want)
	}

	clear(home.resets)
	ends.inherited = true
	if err := s.lowerTenant(t.Context(), home, &pb.Tenant{}, ends); !errors.Is(err, errRefused) {
		t.Errorf("a later leader's error: got %v, want %v", err, errRefused)
	}
	if want := map[string]int64{"beyond": end}; !maps.Equal(home.resets, want) {
		t.Errorf("the offsets that a later leader lowers: got %v, want %v", home.resets, want)
	}
}

func TestEpochEndsAtTheLowestEndOfLaterRecoveries(t *testing.T) {
	const logEnd = 100
	topic := kernel.TopicID{1}
	recovery := func(term uint64, end int64) *recoveredEnds {
		return &recoveredEnds{term: term, Partitions: []partitionEnd{{Topic: topic[:], End: end}}}
	}
	starts := indexEnds([]*recoveredEnds{recovery(10, 5), recovery(20, 50), recovery(30, 40)})

	for epoch, want := range map[int32]int64{9: 5, 10: 40, 29: 40, 30: logEnd} {
		if got := starts.epochEnd(datagroup.Partition{Topic: topic}, epoch, logEnd); got != want {
			t.Errorf("the end of epoch %d: got %d, want %d", epoch, got, want)
		}
	}
	if got := starts.epochEnd(datagroup.Partition{Topic: topic, Index: 1}, 9, logEnd); got != logEnd {
		t.Errorf("the end of an epoch in another partition: got %d, want %d", got, logEnd)
	}
}
