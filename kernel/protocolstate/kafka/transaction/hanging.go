package transaction

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/transaction/transactionpb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// hangingInterval is the time between two searches for hanging transactions, which no coordinator will end.
const hangingInterval = 10 * time.Second

// watchPartitions aborts the hanging transactions in a leader's partitions, until the term ends. A transaction hangs if
// it is open in a partition and its coordinator does not know it. That happens when a restore or recovery loses the
// latest writes of the coordinator or of the partition.
func (s *Service) watchPartitions(l *leader.Leader) {
	for delay := tickInterval; wakeup.Sleep(l.Context(), delay); delay = hangingInterval {
		s.endHanging(l)
	}
}

// endHanging aborts the open transactions that their coordinator does not know.
func (s *Service) endHanging(l *leader.Leader) {
	list := l.Store().OpenTransactions
	state := s.cfg.View.State()
	byTenant := make(map[string][]store.OpenTransaction)
	for _, t := range list() {
		if topic, ok := state.TopicByID(t.Topic); ok {
			byTenant[topic.Tenant] = append(byTenant[topic.Tenant], t)
		}
	}

	for tenant, candidates := range byTenant {
		ctx, cancel := context.WithTimeout(l.Context(), hangingInterval)
		hanging, err := s.findHanging(ctx, tenant, candidates, list)
		for _, t := range hanging {
			err = errors.Join(err, s.abortHanging(ctx, l, tenant, t))
			if ctx.Err() != nil {
				break
			}
		}

		cancel()
		if err != nil && l.Context().Err() == nil {
			l.TenantTasks(tenant).Report(endTask, err)
			s.abortLog.Warn().Err(err).Str("tenant", tenant).
				Msg("failed to check unfinished transactions with their coordinator; trying again later")
		}
	}
}

// findHanging returns those of a tenant's candidates that the coordinator does not know. It calls list again after
// asking the coordinator, and leaves out the transactions that have been completed in the meantime.
func (s *Service) findHanging(
	ctx context.Context,
	tenant string,
	candidates []store.OpenTransaction,
	list func() []store.OpenTransaction,
) ([]store.OpenTransaction, error) {
	key, home, err := s.home(tenant)
	if err != nil {
		return nil, err
	}

	req := &pb.KnownRequest{Tenant: key}
	for _, t := range candidates {
		req.Open = append(req.Open, &pb.KnownRequest_Open{
			Id:        []byte(t.ID),
			Number:    t.Number,
			Partition: s.encodePartition(partitionOf(t)),
		})
	}

	resp, err := s.at(home).Known(ctx, req)
	if err != nil {
		return nil, err
	}

	type start struct {
		partition datagroup.Partition
		offset    int64
	}
	unknown := make(map[start]bool)
	for i, t := range candidates {
		unknown[start{partitionOf(t), t.FirstOffset}] = !resp.Known[i]
	}
	return slices.DeleteFunc(list(), func(t store.OpenTransaction) bool {
		return !unknown[start{partitionOf(t), t.FirstOffset}]
	}), nil
}

// abortHanging aborts an open transaction.
func (s *Service) abortHanging(ctx context.Context, l *leader.Leader, tenant string, t store.OpenTransaction) error {
	if _, err := s.cfg.Groups.Ops(l.Location()).WriteMarkers(ctx, s.markerFor(t)); err != nil {
		return err
	}
	s.ended[recovered].Add(1)
	s.abortLog.Warn().Str("tenant", tenant).Str("transactional_id", t.ID).
		Int32("partition", t.Partition).Stringer("topic_id", t.Topic).
		Msg("aborted a transaction that its coordinator does not know; its records in this partition are not delivered")
	return nil
}

// markerFor returns the request that aborts a transaction in one partition.
func (s *Service) markerFor(t store.OpenTransaction) *datagrouppb.WriteMarkersRequest {
	return &datagrouppb.WriteMarkersRequest{
		Partitions:    []*datagrouppb.TopicPartition{partitionOf(t).Proto()},
		Revision:      s.cfg.View.Revision(),
		ProducerId:    t.ProducerID,
		ProducerEpoch: int32(t.Epoch),
		Number:        t.Number,
	}
}

func partitionOf(t store.OpenTransaction) datagroup.Partition {
	return datagroup.Partition{Topic: t.Topic, Index: t.Partition}
}
