package datagroup

import (
	"context"
	"errors"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// LogPoint is a symbolic position in a partition.
type LogPoint uint8

// Symbolic positions.
const (
	LogStart  LogPoint = iota // the first offset that can be read
	LogEnd                    // the next offset to be assigned
	LogTime                   // the first record at or after a timestamp
	LogNewest                 // the first record with the highest time
	// LogPeriodEnd is an offset from which on no record is older than a timestamp. It needs cluster version 2.
	LogPeriodEnd
)

// LogQuery asks for the offset of a point in a partition.
type LogQuery struct {
	Location kernel.Location
	Topic    kernel.TopicID
	Index    int32
	Point    LogPoint
	Time     int64 // Unix milliseconds, for LogTime and LogPeriodEnd
	// Committed ends the partition at its last stable offset.
	Committed bool
	// Complete starts the partition with its complete history, as a LogRead does unless it reads AcrossGaps.
	Complete bool
}

// LogAnswer answers a LogQuery.
type LogAnswer struct {
	Offset    int64 // -1 = there is none
	Timestamp int64 // record timestamp in ms; -1 if none, and for LogStart, LogEnd and LogPeriodEnd
	Epoch     int32 // the leader's term
	Err       error // see LogPart.Err
}

// Offsets resolves offset queries in any data groups. All partitions existed at the catalog
// revision. A query follows a partition that a split has moved.
func (c *Client) Offsets(ctx context.Context, revision uint64, queries []LogQuery) []LogAnswer {
	answers := c.offsetsOnce(ctx, revision, queries)
	moved := func(a LogAnswer) bool { return errors.Is(a.Err, rpc.ErrMoved) }
	if c.cfg.View == nil || !slices.ContainsFunc(answers, moved) {
		return answers
	}

	waiting, cancel := context.WithTimeout(ctx, readTimeout) // for the view to show the move
	defer cancel()

	queries = slices.Clone(queries)
	for retry := (backoff{}); slices.ContainsFunc(answers, moved) && waiting.Err() == nil; {
		retry.wait(waiting, nil, nil)
		for i := range queries {
			q := &queries[i]
			q.Location = c.locationOf(Partition{q.Topic, q.Index}, q.Location)
		}
		answers = c.offsetsOnce(ctx, revision, queries)
	}
	return answers
}

func (c *Client) offsetsOnce(ctx context.Context, revision uint64, queries []LogQuery) []LogAnswer {
	byLocation := make(map[kernel.Location][]int)
	for i, q := range queries {
		byLocation[q.Location] = append(byLocation[q.Location], i)
	}

	answers := make([]LogAnswer, len(queries))
	for loc, indexes := range byLocation {
		req := &datagrouppb.OffsetsRequest{Revision: revision}
		for _, i := range indexes {
			q := &queries[i]
			req.Queries = append(req.Queries, &datagrouppb.OffsetsRequest_Query{
				Partition: Partition{q.Topic, q.Index}.Proto(),
				Point:     uint32(q.Point),
				Time:      q.Time,
				Committed: q.Committed,
				Complete:  q.Complete,
			})
		}

		res, err := c.Ops(loc).Offsets(ctx, req)
		for n, i := range indexes {
			answers[i] = (LogAnswer{Offset: -1, Timestamp: -1, Err: err})
			if err == nil {
				a := res.Answers[n]
				answers[i] = LogAnswer{Offset: a.Offset, Timestamp: a.Timestamp, Epoch: res.Epoch, Err: a.Error.Err()}
			}
		}
	}
	return answers
}

// Browse calls fn for the committed records of a partition, starting at from, until fn returns false
// or the last stable offset is reached. It consumes nothing. A position outside the log is clamped to it. For AtLast,
// Value is the number of offsets before the end. The view is valid only during the call. Browse
// returns the offset of the first record that fn did not accept.
func (c *Client) Browse(
	ctx context.Context,
	loc kernel.Location,
	p Partition,
	revision uint64,
	from kernel.Position,
	fn func(*kernel.View) bool,
) (next int64, err error) {
	resolve := func(point LogPoint) int64 {
		a := c.Offsets(ctx, revision,
			[]LogQuery{{Location: loc, Topic: p.Topic, Index: p.Index, Point: point, Time: from.Value, Committed: true}})[0]
		if err == nil {
			err = a.Err
		}
		return a.Offset
	}

	end := resolve(LogEnd)
	switch from.Kind {
	case kernel.AtEnd:
		next = end
	case kernel.AtOffset:
		next = from.Value
	case kernel.AtLast:
		next = end - from.Value
	case kernel.AtTime:
		next = resolve(LogTime)
		if next < 0 {
			next = end
		}
	}

	next = min(max(next, resolve(LogStart)), end)
	if err != nil {
		return 0, err
	}

	scan := Scan{Location: loc, Partition: p, Revision: revision, Next: next, End: end}
	err = c.Scan(ctx, &scan, fn)
	return scan.Next, err
}
