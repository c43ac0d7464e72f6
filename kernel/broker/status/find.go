package status

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/rules/account"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
)

// Limits of one call of Find, besides those of Search.
const (
	findTopics = 4096
	// findBatch is the number of partitions whose bounds are asked for at once.
	findBatch = 256
	// findStepMatches limits the matches of a step, each of which has the states of its groups.
	findStepMatches = 32
	// findStepTimeout covers an election, the wait for a search slot and a read from the object store.
	findStepTimeout = 30 * time.Second
	// findMemory is charged for the list of topics and for the response of one step.
	findMemory = 1 << 20
	// sharedBlock is the number of offsets of a shared topic (see isShared) that are searched without interruption. If
	// a call could end within a block, the cursor could stop just after a match that the user may not read, and so
	// reveal that match.
	sharedBlock = 1024
)

// FindCursor is the position of Find, which searches a tenant's topics by kind and name. The zero
// value is the beginning.
type FindCursor struct {
	Kind kernel.TopicKind
	Name string
	// Topic is the ID of the named topic. If the topic has been recreated, the ID differs and the search starts at its
	// beginning.
	Topic kernel.TopicID
	SearchCursor
}

// FindQuery describes a call of Find.
type FindQuery struct {
	// Predicate's time range applies to the arrival of each copy, not to its timestamp.
	Predicate    predicate.Spec
	From         FindCursor
	MaxCopies    int // at least 1
	PayloadBytes int // payloads are cut to this length
	// SessionOwner, unless it is empty, restricts the listed MQTT sessions to those of a user.
	SessionOwner string
}

// Skipped is a topic that Find could not search completely.
type Skipped struct {
	Topic *kernel.Topic
	Err   error // nil if only an open transaction is in the way
	// BehindTransaction is set without Err. It counts the offsets that are in or behind open transactions.
	BehindTransaction int64
}

// FindResult is the result of a call of Find.
type FindResult struct {
	Copies  []Copy // by topic, partition and offset
	Skipped []Skipped
	Denied  int // the queues and topics that this call has passed over, because the user may not read them
	Next    FindCursor
	Done    bool
	// Records and Bytes measure what this call examined in queues and topics, after decompression.
	Records, Bytes int64
	Undecoded      int64 // see predicate.Predicate.Undecoded
	// Position is the number of the tenant's topics before Next, and Total that of all. Fraction is
	// the searched part of the topic at Next, from 0 to 1.
	Position, Total int
	Fraction        float64

	account *account.Account
	charged int64
}

// Release returns the result's memory to the tenant's account. It may be called repeatedly.
func (r *FindResult) Release() {
	r.account.Add(account.Buffers, -r.charged)
	r.charged = 0
}

func (r *FindResult) charge(n int64) error {
	err := r.account.Charge(account.Buffers, n)
	if err == nil {
		r.charged += n
	}
	return err
}

// Find searches all committed records of the client's tenant that its user may read: those of
// queues and topics, of the inboxes of MQTT sessions, and delayed messages. Like Search, it keeps no
// state and returns after a limited amount of work; call it again from Next until the result is
// Done. The caller must Release the result. Errors: CodeInvalid, CodePrecondition, CodeLimit (the tenant's memory),
// and that of ctx.
func (s *Service) Find(ctx context.Context, c *topology.Client, q FindQuery) (*FindResult, error) {
	if err := checkPredicate(q.Predicate, s.cfg.View.State().Version()); err != nil {
		return nil, err
	}
	if q.From.Partition < 0 || q.From.Offset < 0 || q.From.End < 0 {
		return nil, kernel.NewError(kernel.CodeInvalid, "the cursor is outside the topic")
	}

	f := &finder{
		s:        s,
		client:   c,
		query:    q,
		revision: s.cfg.View.Revision(),
		deadline: time.Now().Add(searchTime),
		describe: &statuspb.Describe{Since: q.Predicate.Since, Until: q.Predicate.Until},
		result:   &FindResult{Next: q.From, account: c.Tenant().Account()},
		down:     map[kernel.Location]error{},
	}

	q.Predicate.Since = 0
	q.Predicate.Until = 0
	f.predicate, _ = json.Marshal(q.Predicate) // it has only strings and numbers
	err := f.result.charge(findMemory)
	if err == nil {
		err = f.run(ctx)
	}
	if err != nil {
		f.result.Release()
		return nil, err
	}
	return f.result, nil
}

// finder is the state of one call of Find.
type finder struct {
	s         *Service
	client    *topology.Client
	query     FindQuery
	predicate []byte
	describe  *statuspb.Describe
	revision  uint64
	deadline  time.Time
	result    *FindResult
	ahead     *readAhead // of the current targets

	down       map[kernel.Location]error // data groups that have not answered
	matchBytes int
	full       bool // the result takes no more copies
	inBlock    bool // the last step ended within a sharedBlock
}

// findTarget is a topic with the bounds of its partitions. bounds is nil if the user may not read the topic.
type findTarget struct {
	*kernel.Topic
	bounds []offsetBounds
	err    error // of a partition whose bounds are unknown
}

func (f *finder) run(ctx context.Context) error {
	r := f.result
	topics := f.listTopics()
	for started := false; len(topics) > 0; {
		targets := f.nextTargets(ctx, topics)
		f.ahead = newReadAhead(targets)
		for _, t := range targets {
			if r.Next.Topic != t.ID {
				r.Next = FindCursor{Kind: t.Kind, Name: t.Name, Topic: t.ID}
			}
			if started && (f.exhausted() || (len(topics) == 1 && r.Position+1 < r.Total)) {
				return ctx.Err() // the last listed topic serves as the cursor
			}

			started = true
			if done, err := f.searchTopic(ctx, &t); !done {
				r.Fraction = t.fraction(r.Next.SearchCursor)
				return err
			}
			if t.bounds == nil && t.Visible() && !isShared(t.Topic) {
				r.Denied++
			}
			r.Position++
			topics = topics[1:]
		}
	}
	r.Done = true
	return ctx.Err()
}

// listTopics returns the next topics from the cursor on, and sets the result's Position and Total.
func (f *finder) listTopics() (topics []*kernel.Topic) {
	r := f.result
	f.s.cfg.View.State().TopicsOf(f.client.Tenant().Name(), func(t *kernel.Topic) {
		r.Total++
		switch {
		case t.Kind < r.Next.Kind || (t.Kind == r.Next.Kind && t.Name < r.Next.Name):
			r.Position++
		case len(topics) < findTopics:
			topics = append(topics, t)
		}
	})
	return topics
}

// nextTargets returns a non-empty prefix of topics with the bounds of their partitions, which it queries in batches.
func (f *finder) nextTargets(ctx context.Context, topics []*kernel.Topic) (targets []findTarget) {
	type partition struct {
		target int
		index  int32
	}

	byLocation := map[kernel.Location][]partition{}
	partitions := 0
	for i, t := range topics {
		if i > 0 && (partitions >= findBatch || f.exhausted()) { // an external authorizer takes time
			break
		}

		targets = append(targets, findTarget{Topic: t})
		if !f.mayReadTopic(t) {
			continue
		}

		targets[i].bounds = make([]offsetBounds, t.Partitions)
		partitions += int(t.Partitions)
		for p := range t.Partitions {
			byLocation[t.LocationOf(p)] = append(byLocation[t.LocationOf(p)], partition{i, p})
		}
	}

	for loc, list := range byLocation {
		var queries []datagroup.LogQuery
		for _, p := range list {
			queries = append(queries, boundsQueries(targets[p.target].Topic, p.index)...)
		}

		answers := f.offsets(ctx, loc, queries)
		for i, p := range list {
			t := &targets[p.target]
			var err error
			if t.bounds[p.index], err = boundsOf(answers[queriesPerBounds*i:]); err != nil {
				t.err = err
			}
		}
	}
	return targets
}

// offsets answers queries at one location. After a data group has failed to answer, later queries to it fail at once.
func (f *finder) offsets(ctx context.Context, loc kernel.Location, queries []datagroup.LogQuery) []datagroup.LogAnswer {
	if err := f.down[loc]; err != nil {
		return slices.Repeat([]datagroup.LogAnswer{{Err: err}}, len(queries))
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	answers := f.s.cfg.Groups.Offsets(ctx, f.revision, queries)
	if err := answers[0].Err; err != nil && ctx.Err() != nil {
		f.down[loc] = kernel.NewError(kernel.CodeUnavailable, "the leader of %v did not answer", loc)
		return f.offsets(ctx, loc, queries)
	}
	return answers
}

// exhausted reports whether the call has reached a limit.
func (f *finder) exhausted() bool {
	return f.full || f.result.Bytes >= searchBytes || time.Now().After(f.deadline)
}

// searchTopic continues the search of a topic, and reports whether it has ended.
func (f *finder) searchTopic(ctx context.Context, t *findTarget) (done bool, err error) {
	at := &f.result.Next.SearchCursor
	for stepped := false; int(at.Partition) < len(t.bounds); {
		bounds := t.bounds[at.Partition]
		if at.End == 0 || at.End > bounds.end {
			at.End = bounds.end
		}
		at.Offset = max(at.Offset, bounds.start)
		if at.Offset >= at.End {
			*at = SearchCursor{Partition: at.Partition + 1}
			continue
		}
		if f.full || (stepped && f.exhausted() && !f.inBlock) {
			return false, nil
		}

		stepped = true
		err := f.step(ctx, t.Topic)
		switch {
		case ctx.Err() != nil:
			return false, ctx.Err()
		case account.IsRefusal(err) && len(f.result.Copies) == 0:
			return false, err
		case account.IsRefusal(err):
			return false, nil
		case err != nil:
			t.err = err
			at.Offset = at.End
		}

		if t.err != nil { // now, because the call may end within the topic
			f.skip(t)
		}
	}

	f.skip(t)
	if unstable := sumUnstable(t.bounds); unstable > 0 && t.err == nil {
		f.result.Skipped = append(f.result.Skipped, Skipped{Topic: t.Topic, BehindTransaction: unstable})
	}
	return true, nil
}

// skip reports the error of a topic once, unless the topic has been deleted.
func (f *finder) skip(t *findTarget) {
	r := f.result
	if n := len(r.Skipped); t.err == nil || (n > 0 && r.Skipped[n-1].Topic == t.Topic) {
		return
	}
	if _, exists := f.s.cfg.View.State().TopicByID(t.ID); exists && kernel.CodeOf(t.err) != kernel.CodeNotFound {
		r.Skipped = append(r.Skipped, Skipped{Topic: t.Topic, Err: t.err})
	}
}

// request returns the request for the step at a cursor.
func (f *finder) request(t *kernel.Topic, at SearchCursor) *statuspb.StepRequest {
	req := &statuspb.StepRequest{
		Partition:    datagroup.Partition{Topic: t.ID, Index: at.Partition}.Proto(),
		Revision:     f.revision,
		Offset:       at.Offset,
		End:          at.End,
		Predicate:    f.predicate,
		MaxMatches:   int32(min(f.query.MaxCopies-len(f.result.Copies), findStepMatches)),
		PayloadBytes: int32(f.query.PayloadBytes),
		Describe:     f.describe,
	}
	if isShared(t) {
		req.End = min(at.End, (at.Offset/sharedBlock+1)*sharedBlock)
		req.MaxMatches = sharedBlock
	}
	return req
}

// send runs a step at the leader of a partition. It is safe for concurrent use.
func (f *finder) send(ctx context.Context, t *kernel.Topic, partition int32, req *statuspb.StepRequest) (*statuspb.StepResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, findStepTimeout)
	defer cancel()
	return statuspb.NewSearchClient(f.s.cfg.Router.At(t.LocationOf(partition))).Step(ctx, req)
}

// step searches at the cursor with one request to the partition's leader, and moves the cursor past the records that it
// has processed.
func (f *finder) step(ctx context.Context, t *kernel.Topic) (err error) {
	r := f.result
	at := &r.Next.SearchCursor
	req := f.request(t, *at)
	res := f.ahead.take(ctx, f, t, *at)
	if res == nil {
		if res, err = f.send(ctx, t, at.Partition, req); err != nil {
			return err
		}
	}

	if !isShared(t) {
		r.Records += res.Records
		r.Undecoded += res.Undecoded
		r.Bytes += res.Bytes
	}
	for _, m := range res.Matches {
		if err := f.add(ctx, t, m); err != nil || f.full {
			return err
		}
	}

	at.Offset = res.Next
	f.inBlock = isShared(t) && res.Next < req.End
	return nil
}

// fraction returns the part of the topic's offsets that precede a cursor.
func (t *findTarget) fraction(at SearchCursor) float64 {
	var searched, total int64
	for i, p := range t.bounds {
		total += p.end - p.start
		if int32(i) < at.Partition {
			searched += p.end - p.start
		} else if int32(i) == at.Partition {
			searched += max(min(at.Offset, p.end)-p.start, 0)
		}
	}
	return float64(searched) / float64(max(total, 1))
}
