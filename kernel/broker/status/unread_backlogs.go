package status

import (
	"cmp"
	"context"
	"slices"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/protocolstate/mqtt/session/sessionpb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// maxSizedQueues limits the queues whose backlog is measured in bytes, which may read from disk.
const maxSizedQueues = 1000

// UnreadBacklog is the backlog of an offline MQTT session, or of a queue without consumers.
type UnreadBacklog struct {
	Tenant    string
	Name      string // a client ID, or ShareGroup.Name
	IsSession bool
	Bytes     int64 // an estimate
}

// UnreadBacklogs returns the largest backlogs on disk that nobody reads, the largest first: at most limit, each with at
// least minBytes. It is slow with many sessions or queues, and leaves out the data groups that do not answer.
func (s *Service) UnreadBacklogs(ctx context.Context, minBytes int64, limit int) []UnreadBacklog {
	var mu sync.Mutex
	var list []UnreadBacklog
	add := func(b UnreadBacklog) {
		mu.Lock()
		defer mu.Unlock()
		if b.Bytes >= minBytes {
			list = append(list, b)
		}
	}

	var calls sync.WaitGroup
	s.cfg.View.State().DataGroups(func(g *catalog.DataGroup) {
		if !g.Ready {
			return
		}
		calls.Go(func() {
			loc := kernel.Location{Group: g.ID}
			req := &sessionpb.LargeBacklogsRequest{MinBytes: minBytes, Limit: uint32(limit)}
			resp, _ := call(ctx, s, loc, req, s.listingAt(loc).LargeBacklogs) // without an answer it has no sessions
			for _, b := range resp.GetSessions() {
				add(UnreadBacklog{Tenant: string(b.Tenant), Name: string(b.ClientId), IsSession: true, Bytes: b.Bytes})
			}
		})
	})
	for _, q := range s.abandonedQueues(ctx) {
		add(UnreadBacklog{Tenant: q.Address.Tenant, Name: q.Name, Bytes: q.Stats.GetBacklog().GetBytes()})
	}
	calls.Wait()

	slices.SortFunc(list, func(a, b UnreadBacklog) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Name, b.Name))
	})
	return list[:min(len(list), limit)]
}

// abandonedQueues returns the longest queues on disk that have no consumer, measured with their backlogs. It leaves out
// streams, whose size follows from their retention.
func (s *Service) abandonedQueues(ctx context.Context) []ShareGroup {
	queues := s.groups(func(a kernel.ShareGroupAddress) bool { return !a.IsPrivate() })
	queues = slices.DeleteFunc(queues, func(q ShareGroup) bool {
		return q.Topic.Volatile() || metacache.QueueType(q.Topic, q.Spec) == kernel.Stream
	})

	s.MeasureShareGroups(ctx, queues, nil)
	queues = slices.DeleteFunc(queues, func(q ShareGroup) bool {
		return q.Count(statuspb.Ready) == 0 || q.Stats.ConsumerCount > 0
	})
	slices.SortFunc(queues, func(a, b ShareGroup) int { return cmp.Compare(b.Count(statuspb.Ready), a.Count(statuspb.Ready)) })

	queues = queues[:min(len(queues), maxSizedQueues)]
	s.MeasureShareGroups(ctx, queues, &statuspb.Detail{Backlog: true})
	return queues
}
