package status

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// HistoryStart returns the time from which a topic's history is complete, in Unix milliseconds. That is the timestamp of its
// oldest record, or with byArrival its arrival. If retention has shortened some partitions, it is that of the one which
// reaches back least far, and the current time if it has emptied them all. It is 0 for a topic that has never had a record.
// HistoryStart checks no permissions. Errors: CodeNotFound, CodeUnavailable.
func (s *Service) HistoryStart(ctx context.Context, topic *kernel.Topic, byArrival bool) (int64, error) {
	var queries []datagroup.LogQuery
	for p := range topic.Partitions {
		start := datagroup.LogQuery{Location: topic.LocationOf(p), Topic: topic.ID, Index: p, Committed: true, Complete: true}
		oldest := start
		start.Point, oldest.Point = datagroup.LogStart, datagroup.LogTime
		queries = append(queries, start, oldest)
	}

	answers := s.cfg.Groups.Offsets(ctx, s.cfg.View.Revision(), queries)
	for _, a := range answers {
		if a.Err != nil {
			return 0, a.Err
		}
	}

	var earliest, shortened int64
	var wasEmptied bool
	for p := range topic.Partitions {
		hasLost, oldest := answers[2*p].Offset > 0, answers[2*p+1]
		if byArrival && oldest.Offset >= 0 {
			first := OffsetRange{Partition: p, Start: oldest.Offset, End: oldest.Offset + 1}
			_, arrived, err := s.firstArrival(ctx, topic, first, 0)
			if err != nil {
				return 0, err
			}
			oldest.Timestamp = cmp.Or(arrived, oldest.Timestamp) // a record of an aborted transaction is not found
		}

		switch {
		case oldest.Offset < 0:
			wasEmptied = wasEmptied || hasLost
		case hasLost:
			shortened = max(shortened, oldest.Timestamp)
		case earliest == 0 || oldest.Timestamp < earliest:
			earliest = oldest.Timestamp
		}
	}

	switch {
	case shortened > 0:
		return shortened, nil
	case earliest == 0 && wasEmptied:
		return kernel.Millis(), nil
	}
	return earliest, nil
}
