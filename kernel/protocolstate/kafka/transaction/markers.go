package transaction

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// writeMarkers ends a decided transaction in all its partitions, with one call per data group. It
// returns false if the term ends first.
func (c *coordinator) writeMarkers(k key, r *pb.Record) bool {
	ctx := c.leader.Context()
	for c.tryMarkers(k, r) && wakeup.Sleep(ctx, viewPoll) {
	}
	return ctx.Err() == nil
}

// viewPoll is the pause while the view lacks a change that another node has seen.
const viewPoll = 5 * time.Millisecond

// tryMarkers writes the markers to the data groups that have the partitions according to the view. It returns true if a
// split has moved a partition, so that the call must be repeated.
func (c *coordinator) tryMarkers(k key, r *pb.Record) (again bool) {
	ctx := c.leader.Context()
	state := c.s.cfg.View.State()
	for slices.ContainsFunc(r.Partitions, func(p *pb.Partition) bool { return p.Revision > state.Revision() }) {
		if !wakeup.Sleep(ctx, viewPoll) { // an unknown topic may be a new one
			return false
		}
		state = c.s.cfg.View.State()
	}

	requests := make(map[kernel.Location]*datagrouppb.WriteMarkersRequest)
	for _, stored := range r.Partitions {
		p := decodePartition(stored)
		t, ok := state.TopicByID(p.Topic)
		if !ok || p.Index >= t.Partitions {
			continue
		}

		loc := t.LocationOf(p.Index)
		if requests[loc] == nil {
			requests[loc] = &datagrouppb.WriteMarkersRequest{
				Revision:         state.Revision(),
				ProducerId:       r.Marker.Id,
				ProducerEpoch:    r.Marker.Epoch,
				Number:           r.Number,
				Commit:           r.State == pb.State_PREPARE_COMMIT,
				CoordinatorEpoch: int32(c.leader.Term()),
				User:             subjectOf(r),
			}
		}
		requests[loc].Partitions = append(requests[loc].Partitions, p.Proto())
	}

	var calls sync.WaitGroup
	var moved atomic.Bool
	for loc, req := range requests {
		calls.Go(func() {
			if errors.Is(c.deliverMarkers(k, loc, req), rpc.ErrMoved) {
				moved.Store(true)
			}
		})
	}
	calls.Wait()
	return moved.Load()
}

// deliverMarkers repeats a call until it succeeds, a partition has moved or the term ends.
func (c *coordinator) deliverMarkers(k key, loc kernel.Location, req *datagrouppb.WriteMarkersRequest) error {
	ctx := c.leader.Context()
	retry := wakeup.Backoff{Min: retryPause, Max: markerWait}
	for {
		_, err := c.s.cfg.Groups.Ops(loc).WriteMarkers(ctx, req)
		if err == nil || errors.Is(err, rpc.ErrMoved) || !retry.Wait(ctx) {
			return err
		}
		c.leader.TenantTasks(k.tenant.name).Report(endTask, err)
		c.s.abortLog.Warn().Err(err).Str("tenant", k.tenant.name).Str("transactional_id", k.id).Uint32("data_group", loc.Group).
			Msg("failed to end a transaction in a data group; its consumers and its producer wait")
	}
}

// subjectOf returns the access.Subject whose permissions let a transaction's records reach MQTT.
func subjectOf(r *pb.Record) string { return cmp.Or(string(r.Subject), string(r.User)) }
