package publish

import (
	"bytes"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/transient"
	"github.com/trivium-mq/trivium/kernel/rules/routing"
	"github.com/trivium-mq/trivium/storage/record"
)

// logCache holds the routes of recent partitions for one table and one version of the permissions.
type logCache struct {
	table       *routing.Table
	permissions *topology.Permissions
	routes      map[datagroup.Partition]*logRoute
}

// maxLogRoutes bounds a logCache.
const maxLogRoutes = 1024

// logRoute is where the batches for one partition go.
type logRoute struct {
	err    error
	topic  *routing.Topic
	target target   // the partition, plus the topic of shared MQTT subscriptions if that is in the same data group
	copies []target // the inboxes, and the topic of shared MQTT subscriptions if it is in another data group
	live   []*routing.Subscription
	alone  target // the partition without the topic of shared MQTT subscriptions

	forward    []kernel.TopicID // see datagroup.Append.Forward
	identified bool             // a binding adds the publisher's identity to the topic's records
}

// ToPartition appends one RecordBatch v2, checked by the caller with
// kernel.Batch.Conform, to a partition. The batch is copied. Errors: CodeNotFound (topic
// or partition), CodeAccessRefused.
func (p *Publisher) ToPartition(kt *kernel.Topic, partition int32, batch []byte, token uint64) error {
	return p.AppendBatch(kt, partition, batch, BatchOptions{}, token)
}

// Produce stores one record as if a Kafka producer had sent it. The record's key selects the partition. If the key is
// nil, the deduplication ID does, which may be zero. Errors: CodeInvalid, and those of ToPartition.
func (p *Publisher) Produce(kt *kernel.Topic, r *kernel.Record, id kernel.DedupID, token uint64) error {
	key := r.Key
	if key == nil && kt.Config.Compacts() {
		return kernel.Errorf(kernel.CodeInvalid, topology.KindTopic, kt.Name,
			"a compacted topic cannot accept a record without a key")
	}
	if key == nil && id != (kernel.DedupID{}) {
		key = id[:]
	}

	var b record.Builder
	b.Append(r)
	batch := kernel.Batch(b.Bytes())
	batch.SetMaxTimestamp(r.Timestamp, kt.Config.UsesLogAppendTime())

	return p.AppendBatch(kt, PartitionOf(key, kt.Partitions), batch, BatchOptions{id: id}, token)
}

// BatchOptions are the options of AppendBatch.
type BatchOptions struct {
	// Transaction is zero outside a transaction. MQTT subscribers get the records of a transaction only after its
	// commit; see forwarder.
	Transaction datagroup.Transaction
	// FirstSequence applies to a batch with a producer ID.
	FirstSequence kernel.FirstSequence
	// More says that another batch for the same data group follows at once, so that both can share a commit. The caller
	// must call EndBatches after its last batch.
	More bool

	id kernel.DedupID // of the one record of the batch; zero means none
}

// AppendBatch is ToPartition with options.
func (p *Publisher) AppendBatch(kt *kernel.Topic, partition int32, batch []byte, opt BatchOptions, token uint64) error {
	if err := p.s.admit(p.stop); err != nil {
		return err
	}

	to := p.byPartition(kt, partition)
	if to.err != nil {
		return to.err
	}

	name := to.topic.Name
	if to.identified {
		if err := checkNoIdentity(name, batch); err != nil {
			return err
		}
	}
	if st := p.s.cfg.Quotas.Storage(p.tenant.Name()); st != nil {
		if err := st.Admit(len(batch), p.class, p.stop); err != nil {
			return err
		}
	}

	if err := p.client.KeepForProducer(to.topic.Topic); err != nil {
		return err
	}
	var pub publication
	p.begin(&pub, &Options{ID: opt.id})
	pub.append.more = opt.More
	if err := p.awaitRoom(&pub.append, to.target.group); err != nil {
		return err
	}

	var done kernel.Completion = p.sink
	txn := opt.Transaction
	stored := withTopicCodec(batch, kt.Config)
	a := Append{target: &to.target, batch: stored, key: kernel.IdempotencyKey{ID: pub.ID}, transaction: txn, forward: to.forward}
	a.firstSequence = opt.FirstSequence
	if txn.Number != 0 {
		a.target = &to.alone
		a.forward = nil // whether to forward is decided at the transaction's marker
	} else if len(to.copies)+len(to.live) > 0 {
		for i := range to.copies {
			if err := p.awaitRoom(&pub.append, to.copies[i].group); err != nil {
				return err
			}
		}
		if p.copier == nil {
			p.copier = &copier{sink: p.sink, copied: &p.s.copied, feed: p.s.newBatchFeed(p.tenant.Name(), p.origin, p.stop)}
			p.copier.failFast = p.failFast
		}
		copies := &batchCopy{
			copier: p.copier,
			from:   to.target.set.Partitions[0],
			to:     to.copies,
			live:   to.live,
			name:   name,
			batch:  bytes.Clone(batch),
			id:     pub.ID,
		}

		var retry bool
		retry, done = p.checkRetry(&pub, &resolvedRoute{name: name, live: to.live}, copies)
		if retry {
			copies.live = nil
		}
	}

	if err := p.append(&pub.append, &a, done, token); err != nil {
		return err
	}

	p.expecting = slices.DeleteFunc(p.expecting, func(t *target) bool { return t.location == a.location })
	if opt.More {
		p.expecting = append(p.expecting, a.target)
	}

	p.sent++
	p.counters.Received(kernel.BatchPayload(batch))
	return nil
}

// EndBatches starts the commit in each data group that still expects a batch, because that batch was refused on this
// node. An empty write takes its place.
func (p *Publisher) EndBatches() {
	for _, t := range p.expecting {
		empty := Append{target: &target{group: t.group, location: t.location}}
		// After a failure, the leader's timer starts the commit.
		_ = p.append(&appendOptions{failFast: p.failFast}, &empty, &callback{func(kernel.Result) {}}, 0)
	}
	p.expecting = slices.Delete(p.expecting, 0, len(p.expecting))
}

// byPartition returns the cached route for a partition.
func (p *Publisher) byPartition(kt *kernel.Topic, partition int32) *logRoute {
	c := &p.logs
	table := p.tenant.Table()
	permissions := p.client.Permissions()
	if c.table != table || c.permissions != permissions || len(c.routes) > maxLogRoutes {
		*c = logCache{table, permissions, make(map[datagroup.Partition]*logRoute)}
	}

	part := datagroup.Partition{Topic: kt.ID, Index: partition}
	to := c.routes[part]
	if to == nil {
		to = p.resolvePartition(table, kt.Name, part)
		if cacheable(to.err) {
			c.routes[part] = to
		}
	}
	return to
}

func (p *Publisher) resolvePartition(table *routing.Table, name string, part datagroup.Partition) *logRoute {
	if err := p.client.Allow(kernel.Write, topology.KindTopic, name); err != nil {
		return &logRoute{err: err}
	}

	topic, ok := table.TopicByID(part.Topic)
	if !ok || !topic.Visible() || topic.Volatile() || topic.Kind != kernel.Plain ||
		part.Index < 0 || part.Index >= topic.Partitions {
		return &logRoute{err: kernel.Errorf(kernel.CodeNotFound, "topic", name, "partition %d does not exist", part.Index)}
	}

	if topic.Migrating() {
		return &logRoute{err: topic.ErrMigrating()}
	}

	from := p.client.Sender()
	var m routing.Match
	if topic.Transactional && table.HasSubscribers(topic.Name, from) {
		m.Forward = []kernel.TopicID{topic.ID}
	} else {
		m = table.Subscribers(topic.Name, from)
	}
	if err := from.Rights.Err(); err != nil {
		return &logRoute{err: err}
	}

	loc := topic.LocationOf(part.Index)
	to := &logRoute{
		topic:      topic,
		target:     p.s.newTarget(loc, table.Revision(), part),
		live:       m.Live,
		forward:    m.Forward,
		identified: table.RecordsIdentity(topic.Name),
	}
	to.alone = p.s.newTarget(loc, table.Revision(), part)

	for _, t := range p.s.subscriberTargets(table.Revision(), &m, part.Index) {
		if t.location == loc && t.names == nil && t.collectedFrom == "" {
			to.target.set.Partitions = append(to.target.set.Partitions, t.set.Partitions...)
		} else {
			to.copies = append(to.copies, t)
		}
	}
	return to
}

// subscriberTargets returns the targets of a routing.Table.Subscribers match for a batch of a partition:
// the topic of shared MQTT subscriptions, if there is one, the collectors and the inboxes.
func (s *Service) subscriberTargets(revision uint64, m *routing.Match, partition int32) (list []target) {
	for _, t := range m.Topics {
		index := partition % t.Partitions
		to := s.newTarget(t.LocationOf(index), revision, datagroup.Partition{Topic: t.ID, Index: index})
		if t.IsCollector() {
			to.collectedFrom = t.Collector.Filter
		}
		list = append(list, to)
	}
	return s.appendInboxes(list, m.Inboxes, m.Names)
}

// decompressor decodes Kafka batches.
var decompressor = &record.Decompressor{}

// batchFeed hands Kafka batches to subscriptions. It is not safe for concurrent use.
type batchFeed struct {
	feeder   transient.Feeder
	tenant   string
	origin   kernel.ConnectionID
	discards *kernel.Discards
}

func (s *Service) newBatchFeed(tenant string, origin kernel.ConnectionID, stop <-chan struct{}) *batchFeed {
	return &batchFeed{feeder: transient.NewFeeder(stop), tenant: tenant, origin: origin, discards: s.cfg.Discards}
}

// appends returns the appends that copy a batch of the topic with a name to targets. id may be zero. It counts the
// records that a collector cannot take.
func (f *batchFeed) appends(targets []target, name string, batch []byte, id kernel.DedupID) []Append {
	list := make([]Append, 0, len(targets))
	for i := range targets {
		copied, err := withCollectedFrom(batch, targets[i].collectedFrom)
		if err != nil {
			source := kernel.DiscardSource{Tenant: f.tenant, Topic: name, Err: err}
			f.discards.Add(kernel.DiscardPublishFailed, int64(record.Count(batch)), source)
			continue
		}
		list = append(list, Append{target: &targets[i], batch: copied, key: kernel.IdempotencyKey{ID: id}})
	}
	return list
}

// send hands the records of a batch to the subscriptions to its topic.
func (f *batchFeed) send(list []*routing.Subscription, name string, batch []byte) {
	if len(list) == 0 {
		return
	}

	var it record.Iter
	if err := it.Reset(batch, decompressor); err != nil {
		f.discards.Add(kernel.DiscardCorrupt, int64(record.Count(batch)),
			kernel.DiscardSource{Tenant: f.tenant, Topic: name, Err: err})
		return
	}

	for it.Next() {
		if it.View().IsControl() {
			continue
		}
		r := it.View().Record()
		// Subscribers trust the reserved headers of a Record, which a producer could forge.
		if !it.View().IsBrokerEncoded() {
			r.Headers = slices.DeleteFunc(r.Headers, func(h kernel.Header) bool {
				return strings.HasPrefix(h.Key, kernel.HeaderReserved)
			})
		}
		f.feeder.Feed(f.tenant, list, &kernel.TransientMessage{Name: name, Record: &r, Origin: f.origin}, nil)
	}
}

// copier copies batches to inboxes, to non-durable subscriptions, and to the shared MQTT
// subscriptions of their topics in other data groups.
//
// A batch is copied once its partition has accepted it, and without its producer ID, because the
// subscriptions' topic does not see the producer's whole sequence. A retry that the partition
// recognizes is copied again, unless this node knows that the first copies are stored. The
// durable targets then drop it by its copyID.
type copier struct {
	appender // used by run
	sink     *sink
	copied   *copiedBatches
	feed     *batchFeed // used by run
	failFast bool       // see Publisher.FailFast

	mu      sync.Mutex
	queue   []*batchCopy // accepted by their partitions, in order
	running bool
}

// batchCopy is one batch of a copier. It is the kernel.Completion of the append to the batch's own partition, and
// queues the copies once that append has succeeded.
type batchCopy struct {
	*copier
	from   datagroup.Partition
	to     []target
	live   []*routing.Subscription
	name   string // of the topic
	batch  []byte
	id     kernel.DedupID // the publisher's; may be zero
	token  uint64
	offset int64
}

// Completed implements kernel.Completion.
func (b *batchCopy) Completed(token uint64, res kernel.Result) {
	if res.Err != nil {
		b.sink.Completed(token, res)
		return
	}
	b.token, b.offset = token, res.Offset
	b.mu.Lock()
	defer b.mu.Unlock()
	b.queue = append(b.queue, b)
	if !b.running { // a Completion must not append
		b.running = true
		go b.run()
	}
}

// appendCopies starts the copies.
func (b *batchCopy) appendCopies() {
	outcome := copyOutcome{
		copier:     b.copier,
		id:         batchID{b.from, b.offset},
		idempotent: record.ProducerID(b.batch) >= 0 && b.offset >= 0,
	}
	if outcome.idempotent && b.copied.has(outcome.id) {
		b.sink.Completed(b.token, kernel.Result{Offset: b.offset})
		b.Flush()
		return
	}

	b.feed.send(b.live, b.name, b.batch)
	id := b.id
	if outcome.idempotent {
		id = copyID(outcome.id, b.batch)
	}

	record.ClearProducer(b.batch)
	j := &joint{to: outcome, token: b.token, pending: 1}
	b.appendAll(&appendOptions{failFast: b.failFast}, b.feed.appends(b.to, b.name, b.batch, id), j)
	j.Release()
}

// copyOutcome turns the outcome of a batch's copies into that of the batch.
type copyOutcome struct {
	*copier
	id         batchID
	idempotent bool
}

// Completed implements kernel.Completion.
func (o copyOutcome) Completed(token uint64, res kernel.Result) {
	if res.Err != nil {
		o.sink.Completed(token, kernel.Result{Offset: -1, Err: partlyStored(res.Err)})
		return
	}
	if o.idempotent {
		o.copied.add(o.id)
	}
	o.sink.Completed(token, kernel.Result{Offset: o.id.offset})
}

// Flush implements kernel.Completion.
func (c *copier) Flush() { c.sink.Flush() }

// run appends the queued copies.
func (c *copier) run() {
	for {
		c.mu.Lock()
		queue := c.queue
		c.queue, c.running = nil, len(queue) > 0
		c.mu.Unlock()
		if len(queue) == 0 {
			return
		}
		for _, b := range queue {
			b.appendCopies()
		}
	}
}
