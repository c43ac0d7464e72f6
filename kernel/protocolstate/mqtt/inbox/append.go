package inbox

import (
	"bytes"
	"cmp"
	"context"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/storage/record"
)

// appender holds the buffers of an append, and the last decision whether to store one.
type appender struct {
	matcher matcher
	names   []byte // the value of kernel.InboxHeader
	record  kernel.Record
	bypass  bypass

	last        decision
	lastNames   []byte
	lastWanted  bool
	lastMatched bool
}

// decision holds what, apart from its names, decides whether a message is stored. wanted reads generation before it
// takes matchMu, so a concurrent change of the subscriptions can only cause a needless search for the next message.
type decision struct {
	lists              *lists
	generation         uint64
	qos0, assumeOnline bool
}

var appenders = sync.Pool{New: func() any { return new(appender) }}

// wanted encodes the topic names of a message into a.names. It reports whether a subscription may want the message
// stored, and whether a subscription may match it at all. set is nil if the inbox topic was deleted. It knows only the
// subscriptions of this leader, so a negative answer counts only if the leader has its lease afterwards.
func (a *appender) wanted(set *inboxSet, names []kernel.InboxName, qos0 bool) (wanted, matched bool) {
	a.names = appendNames(a.names[:0], names)
	if set == nil {
		return false, false
	}
	if !set.allRegistered.Load() {
		return true, true
	}

	l := set.lists
	d := decision{l, l.generation.Load(), qos0, set.assumeOnline()}
	if d != a.last || !bytes.Equal(a.names, a.lastNames) {
		a.last = d
		a.lastNames = append(a.lastNames[:0], a.names...)
		a.lastWanted = false
		l.matchMu.RLock()
		matches := a.matcher.match(l.index, names)
		a.lastMatched = len(matches) > 0
		for _, m := range matches {
			a.lastWanted = a.lastWanted || l.wants(m.filter, qos0, d.assumeOnline)
		}
		l.matchMu.RUnlock()
	}
	return a.lastWanted, a.lastMatched
}

// Match implements leader.Inboxes.
func (ib *Inboxes) Match(ctx context.Context, topic kernel.TopicID, names []kernel.InboxName) (bool, error) {
	set := ib.inboxSet(topic)
	if set == nil {
		return true, nil // the caller's view may be newer, and an append waits for that
	}
	if err := set.await(ctx, set.registered); err != nil {
		return false, err
	}
	a := appenders.Get().(*appender)
	defer appenders.Put(a)
	if _, matched := a.wanted(set, names, false); matched {
		return true, nil
	}

	// Assuming a match instead would confirm a mandatory publish that reaches nobody.
	return false, ib.leader.AwaitLease(ctx)
}

// Append implements leader.Inboxes.
func (ib *Inboxes) Append(a *datagroup.Append, targets *store.TargetSet, done kernel.Completion, token uint64) error {
	p := appenders.Get().(*appender)
	defer p.recycle()

	replica := ib.leader.Store()
	set := ib.inboxSet(a.Targets.Partitions[0].Topic)
	qos0 := isQoS0(a.Record)
	wanted, matched := p.wanted(set, a.Names, qos0)
	if !wanted && (set == nil || set.store.HasLease()) { // another leader may have more subscriptions
		ib.service.skipped.Add(1)
		// A message that only offline sessions subscribe to has subscribers nevertheless.
		return skip(replica, a, !matched, done, token)
	}
	if a.Batch != nil {
		ib.service.stored.Add(uint64(kernel.Batch(a.Batch).Count()))
		return p.appendBatch(replica, targets, a.Batch, a.Key.ID, done, token)
	}

	r := p.start(a.Record.Key, a.Record.Value, a.Record.Timestamp)
	if len(a.Names) == 1 && !a.Names[0].Plain && a.Names[0].Name == string(r.Key) {
		r.Headers[0].Value = p.names[:0] // an MQTT publish has its name as its key
	}

	r.Headers = append(r.Headers, a.Record.Headers...)
	needsLog := !a.Unconfirmed || !qos0 || !a.Key.IsZero() || len(a.Puts) > 0
	if !needsLog && p.bypass.deliver(set, &p.matcher, a.Names, r) {
		return skip(replica, a, false, done, token)
	}

	ib.service.stored.Add(1)
	key := a.Key
	if key.ID != (kernel.DedupID{}) { // equal IDs on different topics are different messages
		key.ID = kernel.NewDedupID(append(key.ID[:len(key.ID):len(key.ID)], p.names...))
	}

	return replica.AppendRecord(targets, r, store.RecordOptions{Key: key, Puts: a.Puts, More: a.More, Burst: a.Burst}, done, token)
}

// start returns a record whose only header holds the names.
func (a *appender) start(key, value []byte, timestamp int64) *kernel.Record {
	headers := append(a.record.Headers[:0], kernel.Header{Key: kernel.InboxHeader, Value: a.names})
	a.record = kernel.Record{Key: key, Value: value, Timestamp: timestamp, Headers: headers}
	return &a.record
}

func (a *appender) recycle() {
	clear(a.record.Headers)
	a.record = kernel.Record{Headers: a.record.Headers[:0]}
	appenders.Put(a)
}

// isQoS0 reports whether a record, which may be nil, was published with QoS 0.
func isQoS0(r *kernel.Record) (qos0 bool) {
	for i := 0; r != nil && i < len(r.Headers); i++ {
		if h := &r.Headers[i]; h.Key == kernel.HeaderQoS {
			qos0 = string(h.Value) == "0"
		}
	}
	return qos0
}

// skip completes an append without storing its message.
func skip(replica *store.Replica, a *datagroup.Append, unmatched bool, done kernel.Completion, token uint64) error {
	if len(a.Puts) == 0 && a.Key.Session == "" {
		if done != nil {
			done.Completed(token, kernel.Result{Offset: -1, Unmatched: unmatched})
		}
		if done != nil && a.Burst == nil {
			done.Flush()
		}
		return nil
	}
	if done != nil && unmatched {
		done = &store.Amended{To: done, Unmatched: true}
	}
	key := a.Key
	key.ID = kernel.DedupID{}
	return replica.AppendRecord(nil, nil, store.RecordOptions{Key: key, Puts: a.Puts, More: a.More, Burst: a.Burst}, done, token)
}

// chunkBytes is the size from which appendBatch starts another batch.
const chunkBytes = 64 << 10

// appendBatch stores the records of a Kafka batch in chunks. If id is set, each chunk is deduplicated by an ID derived
// from it. appendBatch omits a producer's reserved headers, which would be trusted in a record that the broker has
// encoded.
func (a *appender) appendBatch(
	replica *store.Replica,
	targets *store.TargetSet,
	batch kernel.Batch,
	id kernel.DedupID,
	done kernel.Completion,
	token uint64,
) error {
	all := &batchCompletion{done: done, waiting: 1}
	stored := false
	var chunk record.Builder
	appendChunk := func() error {
		chunk.SetAttributes(record.AttrBrokerEncoded)
		all.add(1, nil)
		if err := replica.AppendBatchOnce(targets, chunk.Bytes(), id, all, token); err != nil {
			all.add(-1, nil)
			return err
		}

		stored = true
		chunk.Reset()
		if id != (kernel.DedupID{}) {
			id = kernel.NewDedupID(id[:]) // of the next chunk
		}
		return nil
	}

	var failed error
	err := batch.EachRecord(func(v *kernel.View) bool {
		r := a.start(v.Key, v.Value, v.Timestamp)
		for _, h := range v.Record().Headers {
			if v.IsBrokerEncoded() || !strings.HasPrefix(h.Key, kernel.HeaderReserved) {
				r.Headers = append(r.Headers, h)
			}
		}
		if chunk.Count() > 0 && chunk.Size()+record.EncodedSize(r) > chunkBytes {
			failed = appendChunk()
		}
		chunk.Append(r)
		return failed == nil
	})

	err = cmp.Or(failed, err)
	if err == nil && chunk.Count() > 0 {
		if !stored { // A single chunk is appended with done itself, so that the append keeps its number; see store.Sender.
			chunk.SetAttributes(record.AttrBrokerEncoded)
			return replica.AppendBatchOnce(targets, chunk.Bytes(), id, done, token)
		}
		err = appendChunk()
	}

	if err != nil && !stored {
		return err
	}
	all.Completed(token, kernel.Result{Err: err})
	return nil
}

// batchCompletion reports one outcome for the records of a batch.
type batchCompletion struct {
	done kernel.Completion // may be nil

	mu      sync.Mutex
	waiting int
	err     error
}

func (c *batchCompletion) add(n int, err error) (last bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting += n
	if err != nil && c.err == nil {
		// After CodeUnknown the node sends the batch again, ahead of its other appends to the data group.
		// A refusal would recur, and each attempt would store the first chunks once more.
		code := kernel.CodeLimit
		if kernel.UnavailableOrUnknown(err) {
			code = kernel.CodeUnknown
		}
		c.err = kernel.NewError(code, "failed to store a part of the batch: %v", err)
	}
	return c.waiting == 0
}

// Completed implements kernel.Completion.
func (c *batchCompletion) Completed(token uint64, res kernel.Result) {
	if c.add(-1, res.Err) && c.done != nil {
		c.done.Completed(token, kernel.Result{Offset: -1, Err: c.err})
		c.done.Flush()
	}
}

// Flush implements kernel.Completion.
func (c *batchCompletion) Flush() {}
