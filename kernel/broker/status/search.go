package status

import (
	"context"
	"encoding/json"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/metasvc/version"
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
	ByArrival    bool // Predicate's time range applies to the arrival of a record, not to its timestamp
	From         SearchCursor
	MaxMatches   int // at least 1
	PayloadBytes int // payloads are cut to this length
}

// Match is a record that a search found.
type Match struct {
	Partition    int32
	Record       kernel.View // owns its bytes
	PayloadBytes int         // before it was cut
	Arrived      int64       // when it was appended to the topic, in Unix milliseconds; 0 if that is unknown
}

// SearchResult is the result of a call of Search.
type SearchResult struct {
	Matches []Match // by partition and offset
	Next    SearchCursor
	Done    bool
	// Records and Bytes measure what this call examined, after decompression.
	Records, Bytes int64
	Undecoded      int64 // see predicate.Predicate.Undecoded
	// BehindTransaction counts the offsets that cannot be searched, because they are in or behind an open transaction. It
	// covers the partitions that this call has begun.
	BehindTransaction int64
	// Position is the number of offsets before Next, and Total that of the whole topic.
	Position, Total int64
}

// Search finds committed records. It returns after a limited amount of work; call it again from
// Next until the result is Done. The search keeps no state on any node, and stops when ctx ends.
// Errors: CodeInvalid, CodePrecondition, CodeNotFound, CodeCorrupt, CodeUnavailable.
func (b *Browser) Search(ctx context.Context, q SearchQuery) (*SearchResult, error) {
	if err := checkPredicate(q.Predicate, b.version); err != nil {
		return nil, err
	}
	if q.From.Partition < 0 || q.From.Partition >= b.Partitions() || q.From.Offset < 0 || q.From.End < 0 {
		return nil, kernel.Errorf(kernel.CodeInvalid, "topic", b.topic.Name, "the cursor is outside the topic")
	}

	bounds, err := topicBounds(ctx, b.groups, b.revision, b.topic)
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

// checkPredicate returns why the leaders of a cluster with version v cannot search for spec, or nil.
func checkPredicate(spec predicate.Spec, v version.Number) error {
	if _, err := predicate.Compile(spec); err != nil {
		return err
	}
	if spec.Where != "" && v < version.V3 { // an older leader would ignore it, and match everything
		return kernel.NewError(kernel.CodePrecondition, "a condition with where needs cluster version 3; run `trivium cluster finalize`")
	}
	return nil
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
	s.result.BehindTransaction += bounds.unstable
	if bounds.start == bounds.end || s.query.ByArrival { // each step finds the range of arrivals itself
		return nil
	}
	resolve := func(point datagroup.LogPoint, time int64) datagroup.LogAnswer {
		return s.groups.Offsets(ctx, s.revision, []datagroup.LogQuery{s.logQuery(at.Partition, point, time)})[0]
	}

	if until := s.query.Predicate.Until; until > 0 && s.version >= version.V2 { // an older leader lacks LogPeriodEnd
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
	spec, describe := s.query.Predicate, &statuspb.Describe{WithoutGroups: true}
	if s.query.ByArrival {
		describe.Since, describe.Until = spec.Since, spec.Until
		spec.Since, spec.Until = 0, 0
	}

	encoded, _ := json.Marshal(spec) // it has only strings and numbers
	res, err := searchAt(ctx, s.router, s.topic, &statuspb.StepRequest{
		Partition:    datagroup.Partition{Topic: s.topic.ID, Index: partition}.Proto(),
		Revision:     s.revision,
		Offset:       r.Next.Offset,
		End:          r.Next.End,
		Predicate:    encoded,
		MaxMatches:   int32(s.query.MaxMatches - len(r.Matches)),
		PayloadBytes: int32(s.query.PayloadBytes),
		Describe:     describe,
	})
	if err != nil {
		return err
	}

	for _, found := range res.Matches {
		m, err := readMatch(s.topic, partition, found)
		if err != nil {
			return err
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

// searchAt runs a step at the leader of its partition.
func searchAt(ctx context.Context, r *rpc.Router, t *kernel.Topic, req *statuspb.StepRequest) (*statuspb.StepResponse, error) {
	partition := req.Partition.Index
	res, err := statuspb.NewSearchClient(r.At(t.LocationOf(partition))).Step(ctx, req)
	if kernel.UnavailableOrUnknown(err) { // a search has no effect, so its outcome does not matter
		return nil, kernel.Errorf(kernel.CodeUnavailable, "topic", t.Name, "failed to search partition %d: %v", partition, err)
	}
	return res, err
}

func readMatch(t *kernel.Topic, partition int32, found *statuspb.StepResponse_Match) (Match, error) {
	m := Match{Partition: partition, PayloadBytes: int(found.PayloadBytes), Arrived: found.Arrived}
	if _, err := m.Record.ReadWire(found.Record); err != nil {
		return m, kernel.Errorf(kernel.CodeCorrupt, "topic", t.Name, "partition %d: %v", partition, err)
	}
	return m, nil
}
