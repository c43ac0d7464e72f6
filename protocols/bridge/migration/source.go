package migration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/kafkaname"
	"github.com/trivium-mq/trivium/protocols/bridge/shovel"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// refreshInterval is how often the source reads the topics and their offsets in Kafka.
	refreshInterval = 2 * time.Second
	// fetchWait is how long a fetch waits if the previous one brought nothing.
	fetchWait = 500 * time.Millisecond
	// requestTimeout limits one step that consists of requests to Kafka.
	requestTimeout = 30 * time.Second
	// faultDelay is how long an error must last before the shovel counts as blocked. Elections are shorter.
	faultDelay = 10 * time.Second
)

// source reads all topics of a migration. It implements shovel.Faulty.
type source struct {
	s      *Service
	spec   *shovel.Spec
	client *topology.Client
	kafka  Kafka

	partitions []*partitionCopy // those that can be read until the next refresh
	refreshAt  time.Time
	revision   uint64        // the catalog revision at which hasNewTopics last counted
	topics     int           // the number of topics that were being migrated at that revision
	wait       time.Duration // of the next fetch
	hadTopics  bool          // a refresh has found a topic that was being migrated

	stopOffsets context.CancelFunc
	offsets     sync.WaitGroup

	mu        sync.Mutex
	positions map[datagroup.Partition]*position
	lag       int64
	faults    map[string]*fault // by the part that fails
	unlisted  error             // why the latest refresh has failed
}

// groupsPart names the copy of the groups' offsets in a fault.
const groupsPart = "consumer groups"

// topicPart names a topic in a fault. The names of its partitions begin with it.
func topicPart(name string) string { return "topic '" + name + "'" }

// partitionCopy is a partition that is being copied.
type partitionCopy struct {
	id     datagroup.Partition
	topic  *kernel.Topic
	source *SourceTopic
	at     *position

	// The next refresh resets these flags.
	failed    bool
	startSent bool
}

func (p *partitionCopy) from() *SourcePartition { return &p.source.Partitions[p.id.Index] }

// fault is an error of one part of the migration: a topic, a partition, or the groups' offsets. It may be temporary,
// and is forgotten when that part succeeds or is no longer copied.
type fault struct {
	err         error
	first, last time.Time
}

// OpenSource implements shovel.Migrator.
func (s *Service) OpenSource(ctx context.Context, spec *shovel.Spec, c *topology.Client) (shovel.Source, error) {
	kafka, err := s.dial(spec)
	if err != nil {
		return nil, err
	}

	src := &source{
		s:         s,
		spec:      spec,
		client:    c,
		kafka:     kafka,
		positions: map[datagroup.Partition]*position{},
		faults:    map[string]*fault{},
	}
	if err := src.refresh(ctx); err != nil {
		kafka.Close()
		return nil, err
	}

	ctx, src.stopOffsets = context.WithCancel(ctx)
	src.offsets.Go(func() { src.followOffsets(ctx) })
	return src, nil
}

// Close implements shovel.Source.
func (src *source) Close() {
	src.stopOffsets()
	src.offsets.Wait()
	src.kafka.Close()
}

// Receive implements shovel.Source. Each message is a transfer for another partition.
func (src *source) Receive(ctx context.Context) ([]*shovel.Message, error) {
	for ctx.Err() == nil {
		if time.Now().After(src.refreshAt) || src.hasNewTopics() {
			src.keepFresh(ctx)
		}

		batch := src.followStarts()
		if len(batch) == 0 {
			batch = src.fetch(ctx)
		}
		if len(batch) > 0 {
			return batch, nil
		}
	}
	return nil, ctx.Err()
}

// keepFresh calls refresh. After a failure the source reads nothing until the next refresh. The source stays open,
// because a new source would not know the recorded faults.
func (src *source) keepFresh(ctx context.Context) {
	err := src.refresh(ctx)
	if err != nil {
		src.partitions, src.refreshAt = nil, time.Now().Add(refreshInterval)
	}

	src.mu.Lock()
	isNew := err != nil && src.unlisted == nil
	src.unlisted = err
	src.mu.Unlock()

	if isNew && ctx.Err() == nil {
		src.s.cfg.Logger.Warn().Err(err).Str("vhost", src.spec.Tenant).
			Msg("failed to follow Kafka; the migration copies nothing, and the attempt is repeated")
	}
}

// forgetFaults ends the faults of the topics that are no longer being copied.
func (src *source) forgetFaults() {
	copied := map[string]bool{groupsPart: true}
	for _, t := range src.s.migrated(src.spec.Tenant) {
		copied[topicPart(t.Name)] = t.Migrating()
	}

	src.mu.Lock()
	defer src.mu.Unlock()
	maps.DeleteFunc(src.faults, func(part string, _ *fault) bool {
		if i := strings.LastIndex(part, ", partition "); i >= 0 && copied[part[:i]] {
			return false
		}
		return !copied[part]
	})
}

// hasNewTopics reports whether more topics are being migrated than at its last call.
func (src *source) hasNewTopics() bool {
	revision, before := src.s.cfg.View.Revision(), src.topics
	if revision != src.revision {
		src.revision = revision
		src.topics = len(slices.DeleteFunc(src.s.migrated(src.spec.Tenant), func(t *kernel.Topic) bool { return !t.Migrating() }))
	}
	return src.topics > before
}

// refresh finds the partitions that can be read, and stops the copies that cannot go on. The next refresh is due after
// ten times the duration of this call, but after at least refreshInterval and at most faultDelay.
func (src *source) refresh(ctx context.Context) error {
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	if err := src.endIfUnneeded(ctx); err != nil {
		return fmt.Errorf("end the migration, which has no topic left: %w", err)
	}

	cluster, all, err := src.kafka.Topics(ctx)
	if err != nil {
		return fmt.Errorf("list the topics of Kafka: %w", err)
	}
	if cluster != src.spec.Migration.Cluster {
		return fmt.Errorf("the Kafka cluster has the ID %s instead of %s", cluster, src.spec.Migration.Cluster)
	}

	var sources []*SourceTopic
	var partitions []*partitionCopy
	byName := indexByName(all)
	for _, t := range src.s.migrated(src.spec.Tenant) {
		if from := byName[t.Name]; t.Migrating() && t.Migration.Failure == "" && src.prepare(cluster, t, from) {
			sources = append(sources, from)
			for index := range from.Partitions {
				partitions = append(partitions, &partitionCopy{
					id:     datagroup.Partition{Topic: t.ID, Index: int32(index)},
					topic:  t,
					source: from,
				})
			}
		}
	}

	forEach(partitions, func(p *partitionCopy) { src.locate(ctx, p) }) // first, so that no copy is ahead of the offsets
	src.kafka.ListOffsets(ctx, sources)
	src.partitions = partitions
	for _, p := range partitions {
		if !p.failed {
			src.check(p)
		}
	}

	src.forgetFaults()
	src.publishProgress()
	src.refreshAt = time.Now().Add(min(max(refreshInterval, 10*time.Since(began)), faultDelay))
	return nil
}

// endIfUnneeded deletes the shovel, which has the password of Kafka, once its last topic is deleted. A new
// shovel is left alone, because its topics are created after it.
func (src *source) endIfUnneeded(ctx context.Context) error {
	hasTopics := slices.ContainsFunc(src.s.migrated(src.spec.Tenant), (*kernel.Topic).Migrating)
	if src.hadTopics && !hasTopics {
		return src.s.cfg.Shovels.EndMigration(ctx, src.spec.Tenant)
	}
	src.hadTopics = hasTopics
	return nil
}

// indexByName returns the topics of Kafka by the names that they have here.
func indexByName(topics []*SourceTopic) map[string]*SourceTopic {
	byName := make(map[string]*SourceTopic, len(topics))
	for _, t := range topics {
		if name, ok := kafkaname.ToTopic(t.Name); ok {
			byName[name] = t
		}
	}
	return byName
}

var errNoSource = errors.New("the topic is deleted in Kafka, or the user may not describe it")

// reasonRecreated and reasonOwnRecords are values of kernel.TopicMigration.Failure.
const (
	reasonRecreated  = "the topic was deleted and created again in Kafka"
	reasonOwnRecords = "the topic has records that were not copied from Kafka"
)

// prepare reports whether topic t can be copied now. It adds partitions to t if the source topic has more. from is nil
// if Kafka does not list the topic.
func (src *source) prepare(cluster string, t *kernel.Topic, from *SourceTopic) bool {
	var err error
	switch {
	case from == nil:
		err = errNoSource
	case from.Err != nil:
		err = from.Err
	case sourceID(cluster, from) != t.Migration.Source:
		src.stopCopy(t, reasonRecreated)
		return false
	case len(from.Partitions) > int(t.Partitions):
		err = src.client.FollowPartitions(t.Name, int32(len(from.Partitions)))
	}

	err = cmp.Or(err, src.client.Allow(kernel.Write, topology.KindTopic, t.Name))
	src.note(topicPart(t.Name), err)
	return err == nil
}

// locate sets the position of a partition. It asks the partition's leader unless the position is already known.
func (src *source) locate(ctx context.Context, p *partitionCopy) {
	src.mu.Lock()
	p.at = src.positions[p.id]
	src.mu.Unlock()
	if p.at != nil {
		return
	}

	var err error
	if p.at, err = src.s.write(ctx, p.id, &datagrouppb.CopyRequest{}); err != nil {
		src.fail(p, err)
	}
}

// check compares the position of a partition with its source.
func (src *source) check(p *partitionCopy) {
	from := p.from()
	switch {
	case p.at.End != p.at.Copied:
		src.stopCopy(p.topic, reasonOwnRecords)
	case from.Err != nil:
		src.fail(p, from.Err)
	case from.End < p.at.End && from.LeaderEpoch >= p.at.Epoch: // a deposed leader may be behind
		src.stopCopy(p.topic, fmt.Sprintf("partition %d was truncated in Kafka: it ends at offset %d, and its copy at %d",
			p.id.Index, from.End, p.at.End))
	}
}

// fail leaves a partition out until the next refresh.
func (src *source) fail(p *partitionCopy, err error) {
	p.failed = true
	src.note(p.String(), err)
}

// String names the partition in a fault.
func (p *partitionCopy) String() string {
	return fmt.Sprintf("%s, partition %d", topicPart(p.topic.Name), p.id.Index)
}

// stopCopy ends the copy of a topic for good. The topic stays read-only.
func (src *source) stopCopy(t *kernel.Topic, reason string) {
	for _, p := range src.partitions {
		p.failed = p.failed || p.id.Topic == t.ID
	}

	err := src.client.SetMigrationState([]kernel.TopicID{t.ID}, kernel.MigrationCopying, reason)
	src.note(topicPart(t.Name), err) // the next refresh finds the reason again
	src.s.cfg.Logger.Error().Str("vhost", t.Tenant).Str("topic", t.Name).Str("reason", reason).
		Msg("failed to migrate a topic from Kafka; its copy has stopped, and stays read-only until it is deleted or aborted")
}

// followStarts returns the transfers that move the start offsets of partitions to those of their sources. It returns at
// most one transfer for a partition between two refreshes.
func (src *source) followStarts() (batch []*shovel.Message) {
	for _, p := range src.partitions {
		if p.failed || p.startSent || p.from().Start <= p.at.Start {
			continue
		}

		p.startSent = true
		m := newMessage(p, chunk{to: max(p.from().Start, p.at.End), epoch: -1})
		if p.at.End > 0 && m.Offset > p.at.End {
			m.Missed = m.Offset - p.at.End
		}
		batch = append(batch, m)
	}
	return batch
}

// newMessage returns the message that appends a chunk to a partition.
func newMessage(p *partitionCopy, c chunk) *shovel.Message {
	req := &datagrouppb.CopyRequest{
		From:    p.at.End,
		To:      c.to,
		Batches: c.batches,
		Start:   min(p.from().Start, c.to),
		Epoch:   c.epoch,
	}
	return &shovel.Message{
		Topic:     p.topic.Name,
		Partition: p.id.Index,
		Offset:    c.to,
		Records:   c.records,
		Receipt:   &transfer{partition: p, request: req},
	}
}

// fetch returns the transfers for the next records of all partitions.
func (src *source) fetch(ctx context.Context) (batch []*shovel.Message) {
	var steps []*fetchStep
	var reads []*Read
	for _, p := range src.partitions {
		if !p.failed {
			steps = append(steps, &fetchStep{
				partition: p,
				read:      Read{Topic: p.source, Partition: p.id.Index, Offset: p.at.End, Epoch: p.at.Epoch},
			})
		}
	}
	rand.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] }) // each gets its turn at the front
	for _, step := range steps {
		reads = append(reads, &step.read)
	}
	if len(reads) == 0 {
		wakeup.Sleep(ctx, fetchWait)
		return nil
	}

	fetching, cancel := context.WithTimeout(ctx, requestTimeout)
	src.kafka.Fetch(fetching, reads, src.wait)
	cancel()
	if ctx.Err() != nil {
		return nil
	}

	withData := slices.DeleteFunc(slices.Clone(steps), func(step *fetchStep) bool { return len(step.read.Batches) == 0 })
	forEach(withData, func(step *fetchStep) { step.chunk, step.invalid = committed(&step.read) })
	for _, step := range steps {
		if m := src.evaluate(step); m != nil {
			batch = append(batch, m)
		}
	}

	src.wait = 0 // a broker without records must not delay those that have more
	if len(batch) == 0 {
		src.wait = fetchWait
	}
	return batch
}

// fetchStep is the read of one partition, and what it has brought.
type fetchStep struct {
	partition *partitionCopy
	read      Read
	chunk     chunk
	invalid   error // of the batch after the chunk
}

// evaluate returns the message for a finished read, or nil.
func (src *source) evaluate(step *fetchStep) *shovel.Message {
	p, r := step.partition, &step.read
	switch {
	case p.failed: // stopped together with another partition of its topic
	case errors.Is(r.Err, ErrDiverged):
		src.stopCopy(p.topic, fmt.Sprintf("partition %d was truncated in Kafka below offset %d, up to which it was copied",
			p.id.Index, r.Offset))
	case r.Err != nil:
		src.fail(p, r.Err)
	case step.chunk.to > r.Offset:
		src.note(p.String(), nil)
		p.from().Stable = max(p.from().Stable, r.Stable)
		return newMessage(p, step.chunk)
	case step.invalid != nil: // the fault ends if Kafka deletes the batch
		src.fail(p, fmt.Errorf("the batch at offset %d cannot be stored: %w", r.Offset, step.invalid))
	case r.Offset >= p.from().Stable: // otherwise other partitions have filled the response
		src.note(p.String(), nil)
	}
	return nil
}

// Settle implements shovel.Source.
func (src *source) Settle(_ context.Context, batch []*shovel.Message) error {
	for _, m := range batch {
		x := m.Receipt.(*transfer)
		p := x.partition
		if x.result == nil {
			p.failed = true
			continue
		}

		p.at = x.result
		if p.at.End != x.request.To { // it had no effect
			m.Records, m.Missed = 0, 0
		}
		if p.at.End != p.at.Copied {
			p.failed = true // the next refresh stops the copy
		}
	}
	src.publishProgress()
	return nil
}

// publishProgress makes the positions and the lag available to other goroutines.
func (src *source) publishProgress() {
	src.mu.Lock()
	defer src.mu.Unlock()

	clear(src.positions)
	src.lag = 0
	for _, p := range src.partitions {
		if p.at != nil {
			src.positions[p.id] = p.at
			src.lag += offsetsLeft(p.from(), p.at)
		}
	}
}

// offsetsLeft returns how many stable offsets of a source are not copied.
func offsetsLeft(from *SourcePartition, at *position) int64 {
	return max(from.Stable-max(from.Start, at.GetCopied()), 0)
}

// Lag implements shovel.Source. It counts offsets.
func (src *source) Lag(context.Context) (int64, error) {
	src.mu.Lock()
	defer src.mu.Unlock()
	return src.lag, nil
}

// note records the latest outcome of a part of the migration.
func (src *source) note(part string, err error) {
	src.mu.Lock()
	defer src.mu.Unlock()

	if err == nil {
		delete(src.faults, part)
		return
	}
	f := src.faults[part]
	if f == nil {
		f = &fault{first: time.Now()}
		src.faults[part] = f
	}
	f.err, f.last = err, time.Now()
}

// Fault implements shovel.Faulty.
func (src *source) Fault() error {
	for _, t := range src.s.migrated(src.spec.Tenant) {
		if t.Migrating() && t.Migration.Failure != "" {
			return fmt.Errorf("%s: %s", topicPart(t.Name), t.Migration.Failure)
		}
	}

	src.mu.Lock()
	defer src.mu.Unlock()

	if src.unlisted != nil {
		return src.unlisted
	}
	for _, part := range slices.Sorted(maps.Keys(src.faults)) {
		if f := src.faults[part]; f.last.Sub(f.first) >= faultDelay {
			return fmt.Errorf("%s: %w", part, f.err)
		}
	}
	return nil
}
