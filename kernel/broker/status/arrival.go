package status

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/storage/log"
)

// arrivalEnd rounds the end of a range of arrival times up to a whole second. A flush may have raised an append time
// within its second, and the range must still include that record.
func arrivalEnd(until int64) int64 {
	const second = log.AppendTimePrecision
	return (until + second - 1) / second * second
}

// OffsetRange is a part of a partition. End is exclusive.
type OffsetRange struct {
	Partition  int32
	Start, End int64
}

// ArrivedBetween returns the part of a range that a search by arrival examines for a period. The times are Unix
// milliseconds, and 0 is no bound. It checks no permissions. Errors: CodeNotFound, CodeCorrupt, CodeUnavailable.
func (s *Service) ArrivedBetween(ctx context.Context, t *kernel.Topic, r OffsetRange, since, until int64) (OffsetRange, error) {
	var err error
	if since != 0 {
		r.Start, _, err = s.firstArrival(ctx, t, r, since)
	}
	if until != 0 && err == nil {
		r.End, _, err = s.firstArrival(ctx, t, r, arrivalEnd(until))
	}
	return r, err
}

// firstArrival returns the first record of a range that arrived at or after since, and the time of its arrival. If there is
// none, it returns r.End and 0.
func (s *Service) firstArrival(ctx context.Context, t *kernel.Topic, r OffsetRange, since int64) (offset, at int64, err error) {
	for r.Start < r.End {
		res, err := searchAt(ctx, s.cfg.Router, t, &statuspb.StepRequest{
			Partition:  datagroup.Partition{Topic: t.ID, Index: r.Partition}.Proto(),
			Revision:   s.cfg.View.Revision(),
			Offset:     r.Start,
			End:        r.End,
			Predicate:  []byte("{}"),
			MaxMatches: 1,
			Describe:   &statuspb.Describe{Since: since, WithoutGroups: true},
		})
		if err != nil {
			return 0, 0, err
		}
		if len(res.Matches) > 0 {
			m, err := readMatch(t, r.Partition, res.Matches[0])
			return m.Record.Offset, m.Arrived, err
		}
		r.Start = res.Next
	}
	return r.End, 0, nil
}
