package shovel

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/attempts"
	"github.com/trivium-mq/trivium/kernel/rules/predicate"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel/shovelpb"
	"github.com/trivium-mq/trivium/storage/record"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// saveInterval is how often a shovel stores its counts if it has no position to store.
const saveInterval = time.Second

// shovelTask runs one definition of a shovel.
type shovelTask struct {
	*Runner
	s        *Service
	spec     *Spec
	leader   *leader.Leader
	refusals zerolog.Logger // rate-limited

	sourceBroker, targetBroker string               // see brokerOf
	position                   Log                  // the open source, if it is a log
	configured                 Configured           // the open source, if it is a topic at another broker
	paced                      *pacedSource         // the open source, if it is paced
	sourceTopic                kernel.TopicID       // of the open source, if it is in this cluster
	filter                     *predicate.Predicate // nil if the source has none
	origins                    map[string]*Spec     // of a redrive; see originsOf
	issued                     *issuedIDs           // nil unless a webhook reads a queue or session of another broker
	reader                     *topology.Client     // see restrictedReader
	crashes                    crashLoop
	checksExpiry               bool // false for a log, whose expired records are copied too
	omitsAppendTime            bool // the latest Settings has left out LogAppendTime

	unmatched     error                          // why a message goes to the otherwise queue; nil without one
	unmatchedText string                         // unmatched as the value of HeaderError
	letter        kernel.Record                  // reused by otherwiseLetter
	originFilters map[*Spec]*predicate.Predicate // of origins; see retest

	announceFailure atomic.Pointer[error] // why the state topic is not up to date

	saveMu  sync.Mutex    // held while the progress is stored, so that an older one cannot follow a newer one
	counted chan struct{} // signaled when saveCounts has something to store
	stopped chan struct{} // closed once the source and the target are closed for good

	progressMu sync.Mutex
	progress   *shovelpb.Progress // nil until it is loaded; only the runner's goroutine and a retainedSource change it
	refused    attempts.Series    // the refusals since the target last took a message
}

func newShovelTask(s *Service, spec *Spec, l *leader.Leader) *shovelTask {
	log := s.cfg.Logger.With().Str("vhost", spec.Tenant).Str("shovel", spec.Name).Logger()
	t := &shovelTask{
		s:        s,
		spec:     spec,
		leader:   l,
		refusals: log.Sample(&zerolog.BurstSampler{Burst: 1, Period: time.Minute}),
	}
	t.counted = make(chan struct{}, 1)
	t.stopped = make(chan struct{})

	if spec.Otherwise != "" {
		t.unmatched = errUnmatched(spec.Filter)
		t.unmatchedText = errorText(t.unmatched)
	}

	var task Task = t
	if spec.Migration != nil {
		task = migrationTask{t}
	}
	t.Runner = NewRunner(task, spec.MaxBackoff, log)
	t.allow = t.allowMessage
	if spec.Webhook != nil || spec.Redrive {
		t.retry.Min = minWebhookPause
	}

	t.limits.pending = spec.PrefetchCount()
	t.limits.deniedTopics = spec.PrefetchCount()
	if spec.Target.hasOneDestination() { // no later message could tell more about a denial
		t.limits.deniedTopics = 1
	}
	if e := &t.spec.Source; e.Remote() && (e.Protocol == MQTT || e.Stream) { // its broker sends no more than that
		t.limits.unsettled = spec.PrefetchCount()
	}
	return t
}

// Run implements leader.Worker.
func (t *shovelTask) Run(ctx context.Context) {
	t.runToEnd(ctx)
	<-ctx.Done() // a finished shovel must not run again before the view shows its result
	t.s.unsubscribeIfDeleted(t.leader.Context(), t.spec)
}

// runToEnd runs the shovel until ctx ends or its result is in the catalog.
func (t *shovelTask) runToEnd(ctx context.Context) {
	var helpers sync.WaitGroup
	moving, stopHelpers := context.WithCancel(ctx)
	helpers.Go(func() { t.saveCounts(moving) })
	if t.spec.StateTopic != "" {
		helpers.Go(func() { t.announce(moving) })
	}

	finished := t.Move(ctx)
	close(t.stopped)
	stopHelpers()
	helpers.Wait()
	if t.progress == nil {
		return
	}

	last, cancel := context.WithTimeout(t.leader.Context(), stopWait)
	defer cancel()

	_ = t.save(last) // it adds only counts, and fails if the term has ended
	for finished && ctx.Err() == nil {
		result := statusOf(counts(t.progress))
		result.State = Finished
		if e := &t.spec.Source; e.Protocol != MQTT || !e.Remote() { // the backlog of a remote session stays unknown
			result.Lag = 0
		}
		err := t.s.finish(context.WithoutCancel(ctx), t.spec, result)
		if err == nil {
			t.log.Info().Uint64("moved", result.Moved).Uint64("refused", result.Refused).
				Uint64("dead_lettered", result.DeadLettered).Uint64("target_dropped", result.TargetDropped).
				Msg("shovel has finished")
			return
		}
		t.pause(ctx, err)
	}
}

var (
	errNotLeader = errors.New("this node is no longer certain to be the leader")
	errReplaced  = errors.New("the shovel has been deleted or changed")
)

// Admit implements Task.
func (t *shovelTask) Admit(ctx context.Context) error {
	if err := t.s.cfg.Publish.AwaitLease(ctx); err != nil {
		return err
	}
	if t.leader.AwaitLease(ctx) != nil {
		return errNotLeader
	}
	if !t.s.isCurrent(t.spec) { // it must not declare the queues that are being deleted
		return errReplaced
	}

	if err := checkOwner(t.s.cfg.View.Directory(), t.spec); err != nil {
		return err
	}

	if t.progress == nil {
		progress, err := loadProgress(t.leader, t.spec.ID)
		if err != nil {
			return err
		}
		t.update(func() { t.progress = progress })
	}

	if t.spec.Source.Remote() {
		return nil
	}

	var err error
	t.reader, err = t.s.restrictedReader(t.spec)
	return cmp.Or(err, t.s.authorizeSource(t.spec))
}

// allowMessage is Runner.allow.
func (t *shovelTask) allowMessage(m *Message) error {
	if t.reader == nil || m.received == nil {
		return nil
	}
	return allowCollected(t.reader, t.spec, m)
}

// update changes the progress.
func (t *shovelTask) update(change func()) {
	t.progressMu.Lock()
	defer t.progressMu.Unlock()
	change()
}

// dial opens a remote endpoint at the first of its URIs that works.
func dial[T any](e *Endpoint, open func(uri string) (T, error)) (opened T, err error) {
	for _, uri := range e.URIs {
		if opened, err = open(uri); err == nil {
			break
		}
		err = fmt.Errorf("%s: %w", Redact(uri), err)
	}
	return opened, err
}

// openTarget opens the target of a definition.
func (s *Service) openTarget(ctx context.Context, spec *Spec) (target Target, err error) {
	if e := &spec.Target; e.Remote() {
		target, err = dial(e, func(uri string) (Target, error) { return s.cfg.Remote.OpenTarget(ctx, spec, uri) })
	} else {
		target, err = s.openLocalTarget(ctx, spec)
	}
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	return target, nil
}

// OpenTarget implements Task.
func (t *shovelTask) OpenTarget(ctx context.Context) (Target, error) {
	if err := t.s.declareOtherwise(ctx, t.spec); err != nil {
		return nil, err
	}
	target, err := t.s.openTarget(ctx, t.spec)
	if err != nil {
		return nil, err
	}

	t.targetBroker = t.s.brokerOf(&t.spec.Target, target)
	if t.spec.Redrive {
		t.origins = t.s.originsOf(&t.spec.Source)
		t.originFilters = map[*Spec]*predicate.Predicate{}
		return t.s.newRedriveTarget(ctx, t.spec, target, t.origins), nil
	}
	return target, nil
}

// OpenSource implements Task.
func (t *shovelTask) OpenSource(ctx context.Context) (source Source, err error) {
	if err := t.crashes.check(); err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}

	e := &t.spec.Source
	if t.spec.Filter != nil {
		t.filter, err = predicate.Compile(*t.spec.Filter)
		if err != nil {
			return nil, err
		}
	}

	if e.Remote() {
		t.checksExpiry = e.Protocol == MQTT
		source, err = dial(e, func(uri string) (Source, error) {
			return t.s.cfg.Remote.OpenSource(ctx, t.spec, uri, Resume{Position: t.progress.Next, Alone: t.progress.Alone})
		})
	} else {
		source, err = t.openLocalSource(ctx)
	}

	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}
	t.crashes.watch(source)
	if q, ok := source.(Queue); ok && q.Alone() != t.progress.Alone {
		t.update(func() { t.progress.Alone = q.Alone() })
		if err := t.save(ctx); err != nil {
			source.Close()
			return nil, err
		}
	}

	t.sourceBroker = t.s.brokerOf(e, source)
	t.position, _ = source.(Log)
	t.configured, _ = source.(Configured)
	if t.spec.Webhook != nil && e.Remote() && t.position == nil {
		q, isQueue := source.(Queue)
		t.issued = t.s.issuedIDsOf(t.spec)
		t.issued.reopen((!isQueue || q.Alone()) && !kernel.IsShare(e.Topic))
	}

	limited, err := t.limitSource(ctx, source)
	if err != nil {
		source.Close()
		return nil, fmt.Errorf("source: %w", err)
	}
	return limited, nil
}

// limitSource wraps an open source so that it pauses and ends as the definition says. It also puts the retained
// messages in front, if the source is to begin with them.
func (t *shovelTask) limitSource(ctx context.Context, source Source) (Source, error) {
	t.paced = nil
	if limited, ok := source.(Limited); ok && t.spec.Paced() {
		t.paced = newPacedSource(ctx, t, limited)
		if _, err := t.paced.adjust(); err != nil {
			return nil, err
		}
		source = t.paced
	}

	if e := &t.spec.Source; e.Retained && !e.Remote() && !t.progress.RetainedSent {
		if err := t.s.cfg.Transient.SyncRetained(ctx); err != nil {
			return nil, err
		}
		retained := &retainedSource{Source: source, task: t}
		if t.spec.SubscriberID() != t.spec.ID {
			retained.backlog, _ = source.Lag(ctx) // after a failure the retained messages go first
		}
		source = retained
	}

	if t.spec.Until == Never || t.spec.IsMove() {
		return source, nil
	}
	n, err := t.bound(ctx, source)
	if err != nil {
		return nil, err
	}
	t.update(func() { t.progress.Remaining = &n })
	return &boundedSource{Source: source, remaining: n, whenEmpty: t.spec.Until != Counted}, nil
}

// Wait implements Task.
func (t *shovelTask) Wait(m *Message) {
	if t.paced != nil {
		t.paced.wait(m)
	}
}

// bound returns the most messages that a shovel still moves before it finishes.
func (t *shovelTask) bound(ctx context.Context, source Source) (int64, error) {
	p := t.progress
	switch {
	case t.spec.Until == Counted && p.Remaining == nil:
		return t.spec.Count, nil
	case t.spec.Until == Counted:
		return *p.Remaining, nil
	case t.spec.Until != QueueLength || t.position != nil: // the length of a log is only an estimate
		return math.MaxInt64, nil
	}

	length, err := source.Lag(ctx)
	if p.Remaining == nil {
		return length, err
	}

	// The last acknowledgements may have been lost with the connection. Their messages then come again, and must
	// not take the place of those that are still due.
	repeated := min(int64(p.Moved+p.DeadLettered), int64(t.spec.PrefetchCount()))
	return max(*p.Remaining, min(*p.Remaining+repeated, length)), err
}

func (t *shovelTask) openLocalSource(ctx context.Context) (Source, error) {
	if t.spec.Replay != nil {
		return t.s.newReplaySource(t.spec.Replay, t.filter, t.progress.Next), nil
	}

	t.s.awaitStart(ctx, t.spec)
	if err := t.s.declareSource(ctx, t.spec, false); err != nil {
		return nil, err
	}
	if err := t.s.authorizeSource(t.spec); err != nil {
		return nil, err
	}

	state := t.s.cfg.View.State()
	topic, g := findSource(state, t.spec)
	if g == nil || topic.Location != t.leader.Location() {
		return nil, errors.New("the queue has changed, and the shovel follows it to its leader")
	}
	limits := t.s.cfg.View.Limits(topic, g)
	isLog := limits != nil && (limits.Stream || (limits.KeepExpired && t.spec.Source.Protocol != MQTT))
	t.sourceTopic, t.checksExpiry = topic.ID, !isLog && !t.spec.IsMove()

	// A shovel joins its source as a consumer. A move scans the log instead; see scanSource.
	switch {
	case t.spec.IsMove():
	case topic.Spread != nil:
		return t.s.joinSpread(ctx, topic, g, ownName(t.spec), t.spec.PrefetchCount())
	default:
		return JoinAtLeader(ctx, t.leader, topic, g, ownPrefix+t.spec.Name, t.spec.PrefetchCount())
	}

	scan := &scanSource{
		groups:   t.s.cfg.Groups,
		queue:    t.s.cfg.Groups.ShareGroup(topic, g.Address.Group, g.Created, state.Revision()),
		locks:    &t.s.moves,
		key:      queueKey{topic.ID, g.Address.Group},
		topic:    topic,
		revision: state.Revision(),
		failing:  t.spec.Failing,
	}
	scan.match = func(*kernel.View) bool { return true }
	restores := state.Restores()
	scan.expired = func(v *kernel.View) bool {
		return store.ExpiryOf(v, restores, limits != nil && limits.KeepExpired) <= kernel.ExpiryTime(kernel.Millis())
	}

	if t.filter != nil {
		scan.match = t.filter.Match
	}

	if err := scan.start(ctx, t.progress.Next, t.progress.End); err != nil {
		return nil, err
	}
	// The end is remembered, so that a move that is opened again does not take messages that came later.
	t.update(func() { t.progress.End = scan.end })
	return scan, nil
}

// Prepare implements Task. It applies the filter, chooses the destination of a message, and adds the
// shovel's headers.
func (t *shovelTask) Prepare(m *Message) {
	m.Codec = cmp.Or(m.Codec, record.Codec(m.View.Attributes&record.AttrCodecMask))
	if t.spec.Source.CollectsHere() {
		restoreTopic(m)
	}

	m.filtered = t.filter != nil && !t.spec.IsMove() && !t.filter.Match(m.View) // the source of a move selects its messages
	if (m.filtered && t.unmatched == nil) || t.spec.Source.skips(m) {
		m.Omit, m.filtered = true, true
		return
	}

	m.received, m.Template = m.View, t
	if m.filtered {
		m.Invalid = t.unmatched
		return
	}
	if t.checksExpiry {
		m.expires = mqttExpiry(m.View)
	}

	if t.spec.Redrive {
		m.Invalid = t.prepareRedrive(m)
	} else {
		m.Invalid = t.convert(m, t.spec, t.sourceBroker, t.targetBroker)
	}
}

// convert prepares a message for the target of spec: it sets the destination and adds the shovel's headers. It returns
// why the message cannot be sent there, or nil.
func (t *shovelTask) convert(m *Message, spec *Spec, sourceBroker, targetBroker string) error {
	from := m.address()
	if spec.Webhook != nil {
		m.Call = t.newCall(m, spec, from)
	} else if err := setDestination(m, spec, from); err != nil {
		return err
	}

	if err := t.s.dropVerified(m, spec); err != nil {
		return err
	}
	if spec.ForwardHeaders || spec.TimestampHeader || spec.Properties != nil {
		if err := annotate(spec, t.s.cfg.ClusterID(), m); err != nil {
			return err
		}
	}
	if !spec.PreventLoops || spec.IsMove() || spec.Webhook != nil {
		return nil
	}

	key := from.key
	if spec.Source.Protocol == MQTT {
		key = from.name
	}
	source, target := place(sourceBroker, &spec.Source, from.exchange, key), place(targetBroker, &spec.Target, m.Exchange, m.Key)

	// A queue has the only copy of its messages, so they may return and are never omitted.
	loop, err := t.s.extendPath(m, source, target, spec.Consumes())
	if loop && spec.Consumes() {
		return errLoop
	}
	m.Omit, m.looped = loop, loop
	return err
}

// Settled implements Task.
func (t *shovelTask) Settled(ctx context.Context, batch []*Message) error {
	if t.issued != nil {
		t.issued.forget(batch)
	}

	var n [numOutcomes]uint64
	var refusal []byte
	var targetDropped uint64
	for _, m := range batch {
		targetDropped += m.targetDropped
		if m.Missed > 0 {
			t.s.cfg.Discards.Add(kernel.DiscardRetention, m.Missed, kernel.DiscardSource{
				Tenant: t.spec.Tenant,
				Client: ownPrefix + t.spec.Name,
				Topic:  m.Topic,
			})
			refusal = fmt.Appendf(refusal[:0],
				"partition %d: the source deleted %d offsets below %d before the shovel had read them",
				m.Partition, m.Missed, m.Offset)
		}
		if m.Missed > 0 && t.spec.Replay != nil {
			n[outcomeRefused] += uint64(m.Missed)
			refusal = fmt.Appendf(refusal[:0], "partition %d: retention or a deletion has overtaken the replay at offset %d",
				m.Partition, m.Offset)
		}
		switch {
		case m.looped:
			n[outcomeLooped]++
		case m.filtered:
			n[outcomeFiltered]++
		case m.expired:
			n[outcomeExpired]++
			if t.spec.Source.Remote() || m.retained { // a queue of this cluster counts its own
				t.s.cfg.Discards.Add(kernel.DiscardExpired, 1, kernel.DiscardSource{
					Tenant: t.spec.Tenant,
					Client: ownPrefix + t.spec.Name,
					Topic:  m.Topic,
				})
			}
		case m.Omit:
		case t.spec.Migration != nil:
			n[outcomeMoved] += uint64(m.Records)
		case m.Err == nil:
			n[outcomeMoved]++
		case t.spec.discards(m):
			n[outcomeUnroutable]++
			t.s.cfg.Discards.Add(kernel.DiscardUnroutable, 1, kernel.DiscardSource{
				Tenant:   t.spec.Tenant,
				Client:   ownPrefix + t.spec.Name,
				Exchange: m.Exchange,
			})
		case t.spec.IsMove():
			n[outcomeRefused]++
			refusal = fmt.Appendf(refusal[:0], "partition %d, offset %d: %v", m.Partition, m.Offset, m.Err)
		default:
			n[outcomeDeadLettered]++
			refusal = append(refusal[:0], m.Err.Error()...)
		}
	}

	for outcome := range n {
		t.s.outcomes[outcome].Add(n[outcome])
	}
	if n[outcomeDeadLettered] > 0 {
		_, queue := t.spec.DeadLetters()
		t.refusals.Warn().Bytes(zerolog.ErrorFieldName, refusal).Str("queue", queue).
			Msg("failed to deliver a message; it is in the shovel's dead-letter queue")
	}
	if refusal != nil {
		t.setLastError(nil) // the status shows the refusal, which is later
	}

	p := t.progress
	t.update(func() {
		p.Moved += n[outcomeMoved]
		p.Refused += n[outcomeRefused]
		p.Looped += n[outcomeLooped]
		p.Unroutable += n[outcomeUnroutable]
		p.DeadLettered += n[outcomeDeadLettered]
		p.Filtered += n[outcomeFiltered]
		p.Expired += n[outcomeExpired]
		p.TargetDropped += targetDropped
		if refusal != nil {
			p.LastRefusal = refusal
			t.refused.Add(time.Now())
		}
		if n[outcomeMoved] > 0 {
			t.refused = attempts.Series{}
		}
		if p.Remaining != nil {
			*p.Remaining -= int64(len(batch))
		}

		if t.position != nil {
			p.Next = t.position.Position()
		}
	})

	if t.position == nil && p.Remaining == nil {
		wakeup.Signal(t.counted)
		return nil
	}
	return t.save(ctx)
}

// saveCounts stores changed counts once in each saveInterval, also if no further message comes, until ctx ends.
func (t *shovelTask) saveCounts(ctx context.Context) {
	for {
		select {
		case <-t.counted:
		case <-ctx.Done():
			return
		}

		if err := t.save(ctx); err != nil { // no message depends on the counts, so just try again
			wakeup.Signal(t.counted)
		}
		wakeup.Sleep(ctx, saveInterval)
	}
}

// progressPrefix begins the KV keys of shovels. The ID follows.
const progressPrefix = "shovel/"

// hasKV reports whether a data group has KV state. An in-memory group has none, and its queues
// do not outlive it.
func hasKV(l *leader.Leader) bool { return !l.Location().IsProcess() }

func (t *shovelTask) save(ctx context.Context) error {
	if !hasKV(t.leader) {
		return nil
	}
	t.saveMu.Lock()
	defer t.saveMu.Unlock()

	t.progressMu.Lock()
	value, err := proto.MarshalOptions{}.MarshalAppend([]byte{}, t.progress)
	t.progressMu.Unlock()
	if err != nil {
		return err
	}
	return t.leader.Put(ctx, []kernel.KV{{Key: []byte(progressPrefix + t.spec.ID), Value: value}})
}

func loadProgress(l *leader.Leader, id string) (*shovelpb.Progress, error) {
	progress := new(shovelpb.Progress)
	if !hasKV(l) {
		return progress, nil
	}
	value, err := l.Store().Get([]byte(progressPrefix + id))
	if err != nil {
		return nil, err
	}
	return progress, proto.Unmarshal(value, progress)
}
