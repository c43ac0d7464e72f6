package status

import (
	"cmp"
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
)

// offsetBounds are the first offset of a partition and its last stable offset.
type offsetBounds struct {
	start, end int64
	unstable   int64 // the offsets from end on, which are in or behind an open transaction
}

// queriesPerBounds is the number of queries that boundsQueries returns.
const queriesPerBounds = 3

// boundsQueries returns the queries whose answers boundsOf takes. The end of the log is read before the last stable offset,
// so that an append between the two does not look like an open transaction.
func boundsQueries(t *kernel.Topic, partition int32) []datagroup.LogQuery {
	at := t.LocationOf(partition)
	query := func(point datagroup.LogPoint, committed bool) datagroup.LogQuery {
		return datagroup.LogQuery{Location: at, Topic: t.ID, Index: partition, Point: point, Committed: committed}
	}
	return []datagroup.LogQuery{query(datagroup.LogStart, true), query(datagroup.LogEnd, false), query(datagroup.LogEnd, true)}
}

func boundsOf(answers []datagroup.LogAnswer) (offsetBounds, error) {
	start, end, stable := answers[0], answers[1], answers[2]
	if err := cmp.Or(start.Err, end.Err, stable.Err); err != nil {
		return offsetBounds{}, err
	}

	b := offsetBounds{start: start.Offset, end: max(start.Offset, stable.Offset)}
	b.unstable = max(end.Offset-b.end, 0)
	return b, nil
}

// topicBounds returns the bounds of all partitions of a topic.
func topicBounds(ctx context.Context, groups *datagroup.Client, revision uint64, t *kernel.Topic) ([]offsetBounds, error) {
	var queries []datagroup.LogQuery
	for p := range t.Partitions {
		queries = append(queries, boundsQueries(t, p)...)
	}

	answers := groups.Offsets(ctx, revision, queries)
	bounds := make([]offsetBounds, t.Partitions)
	for p := range bounds {
		var err error
		if bounds[p], err = boundsOf(answers[queriesPerBounds*p:]); err != nil {
			return nil, err
		}
	}
	return bounds, nil
}

func sumUnstable(bounds []offsetBounds) (n int64) {
	for _, b := range bounds {
		n += b.unstable
	}
	return n
}

// BehindTransaction returns the number of a topic's offsets that cannot be read yet, because they are in or behind an open
// transaction. Transaction markers have offsets too. It checks no permissions. Errors: CodeNotFound, CodeUnavailable.
func (s *Service) BehindTransaction(ctx context.Context, t *kernel.Topic) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	bounds, err := topicBounds(ctx, s.cfg.Groups, s.cfg.View.Revision(), t)
	return sumUnstable(bounds), err
}
