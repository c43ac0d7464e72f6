package leader

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/storage/record"
)

func (s service) WriteMarkers(ctx context.Context, req *datagrouppb.WriteMarkersRequest) (*kernelpb.Empty, error) {
	l := s.l
	if req.Number == 0 || req.ProducerId < 0 {
		return nil, kernel.NewError(kernel.CodeInvalid, "a marker needs a producer ID and a transaction number")
	}

	var logs []*partitionLog
	var targets []store.MarkerTarget
	for _, id := range req.Partitions {
		p, err := l.openPartition(ctx, datagroup.PartitionOf(id), req.Revision)
		if kernel.CodeOf(err) == kernel.CodeNotFound {
			continue
		}
		if err != nil {
			return nil, err
		}

		target := store.MarkerTarget{Partition: p.ID()}
		if f := l.host.forwarder; f != nil && req.Commit {
			found, certain, err := f.HasSubscribers(ctx, p.topic, req.User)
			if err != nil {
				return nil, err
			}
			target.Forward = found || !certain
			if !certain { // waiting for the permission would delay the topic's other readers
				target.Subject = req.User
			}
		}
		logs = append(logs, p)
		targets = append(targets, target)
	}

	marker := record.Marker{
		ProducerID:       req.ProducerId,
		ProducerEpoch:    int16(req.ProducerEpoch),
		Commit:           req.Commit,
		CoordinatorEpoch: req.CoordinatorEpoch,
		Timestamp:        kernel.Corrected(l.host.cfg.Now()).UnixMilli(),
	}
	if err := l.store.WriteMarkers(ctx, targets, marker, req.Number); err != nil || !req.Commit {
		return empty(err)
	}
	return empty(l.forwarding.await(ctx, logs))
}

func (s service) DescribeProducers(
	ctx context.Context,
	req *datagrouppb.DescribeProducersRequest,
) (*datagrouppb.DescribeProducersResponse, error) {
	res := &datagrouppb.DescribeProducersResponse{}
	ids := make([]store.PartitionID, len(req.Partitions))
	for i, id := range req.Partitions {
		p, err := s.l.openPartition(ctx, datagroup.PartitionOf(id), req.Revision)
		if kernel.UnavailableOrUnknown(err) {
			return nil, err
		}
		if err == nil {
			ids[i] = p.ID()
		}
		res.Partitions = append(res.Partitions, &datagrouppb.DescribeProducersResponse_Partition{Error: kernelpb.NewError(err)})
	}

	for i, producers := range s.l.store.Producers(ids) {
		for _, p := range producers {
			res.Partitions[i].Producers = append(res.Partitions[i].Producers, newProducer(p))
		}
	}
	return res, s.l.store.Ready()
}

func newProducer(p store.Producer) *datagrouppb.Producer {
	out := &datagrouppb.Producer{
		Id:                p.ID,
		Epoch:             int32(p.Epoch),
		LastSequence:      p.LastSequence,
		LastTimestamp:     p.LastTimestamp,
		CoordinatorEpoch:  p.CoordinatorEpoch,
		TransactionOffset: -1,
	}
	if t := p.Transaction; t != nil {
		out.TransactionOffset = t.FirstOffset
		out.TransactionStart = t.Start
		out.TransactionNumber = t.Number
		out.TransactionalId = []byte(t.ID)
	}
	return out
}
