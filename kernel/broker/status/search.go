package status

import (
	"context"
	"encoding/json"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// Limits of one call of Search. Search starts no further step once it has reached any of them.
const (
	searchTime       = 500 * time.Millisecond
	searchBytes      = 256 << 20
	searchMatchBytes = 4 << 20
)

// SearchCursor is the position of a search, which reads the partitions one after the other. The
// zero value is the beginning.
type SearchCursor struct {
	Partition int32
	Offset    int64
	// End is the end of the partition when the search reached it, so that a search ends while
	// publishers continue. It is 0 until then.
	End int64
}

// SearchQuery describes a call of Search.
type SearchQuery struct {
	Predicate    predicate.Spec
	From         SearchCursor
	MaxMatches   int // at least 1
	PayloadBytes int // payloads are cut to this length
}

// Match is a record that a search found.
type Match struct {
	Partition    int32
	Record       kernel.View // owns its bytes
	PayloadBytes int         // before it was cut
}

// SearchResult is the result of a call of Search.
type SearchResult struct {
	Matches []Match // by partition and offset
	Next    SearchCursor
	Done    bool
	// Records and Bytes measure what this call examined, after decompression.
	Records, Bytes int64
	Undecoded      int64 // see predicate.Predicate.Undecoded
	// Position is the number of offsets before Next, and Total that of the whole topic.
	Position, Total int64
}

// offsetBounds are the first offset of a partition and its last stable offset.
type offsetBounds struct{ start, end int64 }

// Search finds committed records. It returns after a limited amount of work; call it again from
// Next until the result is Done. The search keeps no state on any node, and stops when ctx ends.
// Errors: CodeInvalid, CodeNotFound, CodeCorrupt, CodeUnavailable.
func (b *Browser) Search(ctx context.Context, q SearchQuery) (*SearchResult, error) {
	if _, err := predicate.Compile(q.Predicate); err != nil {
		return nil, err
	}
	if q.From.Partition < 0 || q.From.Partition >= b.Partitions() || q.From.Offset < 0 || q.From.End < 0 {
		return nil, kernel.Errorf(kernel.CodeInvalid, "topic", b.topic.Name, "the cursor is outside the topic")
	}

	bounds, err := b.bounds(ctx)
	if err != nil {
		return nil, err
	}

	s := &search{Browser: b, query: q, result: SearchResult{Next: q.From}}
	r := &s.result
	deadline := time.Now().Add(searchTime)
	for !r.Done {
		if err := s.advance(ctx, bounds[r.Next.Partition]); err != nil {
			return nil, err
		}
		if len(r.Matches) >= q.MaxMatches || s.matchBytes >= searchMatchBytes ||
			r.Bytes >= searchBytes || time.Now().After(deadline) {
			break
		}
	}

	for i, p := range bounds {
		r.Total += p.end - p.start
		if int32(i) < r.Next.Partition {
			r.Position += p.end - p.start
		} else if int32(i) == r.Next.Partition {
			r.Position += max(min(r.Next.Offset, p.end)-p.start, 0)
		}
	}
	return r, nil
}

// bounds returns the bounds of all partitions.
func (b *Browser) bounds(ctx context.Context) ([]offsetBounds, error) {
	var queries []datagroup.LogQuery
	for p := range b.Partitions() {
		queries = append(queries, b.logQuery(p, datagroup.LogStart, 0), b.logQuery(p, datagroup.LogEnd, 0))
	}

	answers := b.groups.Offsets(ctx, b.revision, queries)
	for _, a := range answers {
		if a.Err != nil {
			return nil, a.Err
		}
	}

	bounds := make([]offsetBounds, b.Partitions())
	for p := range bounds {
		start := answers[2*p].Offset
		bounds[p] = offsetBounds{start, max(start, answers[2*p+1].Offset)}
	}
	return bounds, nil
}

func (b *Browser) logQuery(partition int32, point datagroup.LogPoint, time int64) datagroup.LogQuery {
	return datagroup.LogQuery{
		Location:  b.topic.LocationOf(partition),
		Topic:     b.topic.ID,
		Index:     partition,
		Point:     point,
		Time:      time,
		Committed: true,
	}
}

// search is the state of one call of Search.
type search struct {
	*Browser
	query      SearchQuery
	result     SearchResult
	matchBytes int
}

// advance moves the cursor by one step in its partition, which has the given bounds.
func (s *search) advance(ctx context.Context, bounds offsetBounds) error {
	at := &s.result.Next
	if at.End == 0 {
		if err := s.enter(ctx, bounds); err != nil {
			return err
		}
	}

	at.Offset = max(at.Offset, bounds.start)
	at.End = min(at.End, bounds.end)
	if at.Offset < at.End {
		if err := s.step(ctx); err != nil {
			return err
		}
	}
	if at.Offset >= at.End {
		*at = SearchCursor{Partition: at.Partition + 1}
		s.result.Done = at.Partition == s.Partitions()
	}
	return nil
}

// enter starts the search of a partition. It skips the records before and after the time range.
func (s *search) enter(ctx context.Context, bounds offsetBounds) error {
	at := &s.result.Next
	at.End = bounds.end
	if bounds.start == bounds.end {
		return nil
	}
	resolve := func(point datagroup.LogPoint, time int64) datagroup.LogAnswer {
		return s.groups.Offsets(ctx, s.revision, []datagroup.LogQuery{s.logQuery(at.Partition, point, time)})[0]
	}

	if until := s.query.Predicate.Until; until > 0 && s.findsPeriodEnds {
		a := resolve(datagroup.LogPeriodEnd, until)
		if a.Err != nil {
			return a.Err
		}
		at.End = min(at.End, a.Offset)
	}

	since := s.query.Predicate.Since
	if since <= 0 {
		return nil
	}
	a := resolve(datagroup.LogTime, since)
	at.Offset = a.Offset
	if a.Offset < 0 {
		at.Offset = at.End
	}
	return a.Err
}

func (s *search) step(ctx context.Context) error {
	r := &s.result
	partition := r.Next.Partition
	spec, _ := json.Marshal(s.query.Predicate) // it has only strings and numbers
	res, err := statuspb.NewSearchClient(s.router.At(s.topic.LocationOf(partition))).Step(ctx, &statuspb.StepRequest{
		Partition:    datagroup.Partition{Topic: s.topic.ID, Index: partition}.Proto(),
		Revision:     s.revision,
		Offset:       r.Next.Offset,
		End:          r.Next.End,
		Predicate:    spec,
		MaxMatches:   int32(s.query.MaxMatches - len(r.Matches)),
		PayloadBytes: int32(s.query.PayloadBytes),
	})
	if kernel.UnavailableOrUnknown(err) { // a search has no effect, so its outcome does not matter
		return kernel.Errorf(kernel.CodeUnavailable, "topic", s.topic.Name, "failed to search partition %d: %v", partition, err)
	}
	if err != nil {
		return err
	}

	for _, found := range res.Matches {
		m := Match{Partition: partition, PayloadBytes: int(found.PayloadBytes)}
		if _, err := m.Record.ReadWire(found.Record); err != nil {
			return kernel.Errorf(kernel.CodeCorrupt, "topic", s.topic.Name, "partition %d: %v", partition, err)
		}
		r.Matches = append(r.Matches, m)
		s.matchBytes += len(found.Record)
	}

	r.Next.Offset = res.Next
	r.Records += res.Records
	r.Undecoded += res.Undecoded
	r.Bytes += res.Bytes
	return nil
}
