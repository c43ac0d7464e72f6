package inbox

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/kv"
)

const (
	// commitKeys and commitBytes limit one commit, because publishes queue behind it.
	commitKeys  = 500
	commitBytes = 256 << 10
	// retryPause follows a failure to read or write.
	retryPause = 250 * time.Millisecond
)

var errNoSpace = &kernel.Error{Code: kernel.CodeUnavailable, Detail: "not enough disk space to change a session"}

// box is the state of one inbox topic at its leader: the sessions of one tenant in one data group, and the list of
// matching offsets for each of their filters. DESIGN.md defines the terms list, block, tail, floor and watermark.
//
// Changes are made in memory and proposed under mu, so the log has them in the same order. If a commit fails, the box
// ends and a new box reads the stored state, as after a leader change.
type box struct {
	inboxes  *Inboxes
	cfg      *Config
	store    *store.Replica
	topic    kernel.TopicID
	tenant   string
	restores kernel.Restores
	keys     keys
	lists    *lists
	ctx      context.Context
	fail     context.CancelCauseFunc

	// These are constant once opened is closed.
	opened    chan struct{}
	partition *store.Partition
	termStart int64 // the end of the log when the box opened

	blocked       atomic.Bool // the indexer waits for a record that it cannot read
	allRegistered atomic.Bool // lists has all subscriptions: they are registered, and no other box has any

	registered chan struct{}   // closed when all subscriptions are in lists
	progress   kernel.Notifier // indexed has risen
	sweepNow   chan struct{}

	mu          sync.Mutex
	sessions    map[string]*session
	staleFloors map[*session]cursorState // the sessions whose floors the next sweep must update
	loading     *loadProgress            // nil once loaded
	indexed     int64                    // the lists have all earlier records; -1 until loaded
	stalled     []*consumer              // the consumers that wait for the lease, the end of a pause or a readable log
	passed      []kernel.OffsetRange     // the unreadable ranges that the indexer has passed, ascending; see unreadable.go
	saver       saver
	widest      int   // the most subscriptions that a session has had
	largest     usage // no session has more stored entries, as of the sweeper's last scan
	added       bool  // a block was added since the sweeper's last scan
	grown       bool  // that scan, or an earlier one, found blocks that the limiter has not seen

	watermark    atomic.Int64 // the blocks have all earlier records that are needed
	storedBytes  atomic.Int64 // the sum of filter.bytes
	trims        atomic.Int64 // counts the blocks that lost entries
	totals       atomic.Pointer[Totals]
	unsubscribed atomic.Bool // a subscription was removed since the superset was last rebuilt
	uncovered    atomic.Bool // the superset lacks a stored subscription
}

// cursorState says whether the cursor of a session in box.staleFloors must be stored before its floors may rise.
type cursorState bool

const (
	cursorProposed cursorState = false // its write is proposed, and is up to date unless session.dirty is set
	cursorChanged  cursorState = true  // a delivery or a claim may have changed it since its last write
)

func newBox(ib *Inboxes, topic *kernel.Topic) *box {
	b := &box{
		inboxes:    ib,
		cfg:        &ib.service.cfg,
		store:      ib.leader.Store(),
		topic:      topic.ID,
		tenant:     topic.Tenant,
		keys:       keysOf(topic.ID),
		opened:     make(chan struct{}),
		registered: make(chan struct{}),
		sweepNow: make(chan struct{},
			1),
		lists:       newLists(ib.service.cfg.QueueQoS0),
		sessions:    make(map[string]*session),
		staleFloors: make(map[*session]cursorState),
		loading:     &loadProgress{early: make(map[string]struct{})},
		indexed:     -1,
		restores:    ib.service.cfg.View.State().Restores(),
	}
	b.ctx, b.fail = context.WithCancelCause(ib.leader.Context())
	return b
}

// run serves until the term ends, the topic is deleted or the box fails, and returns the cause.
func (b *box) run() error {
	var workers sync.WaitGroup
	if watermark, err := b.load(); err != nil {
		b.fail(err)
	} else {
		b.watermark.Store(watermark)
		workers.Go(func() { (&indexer{box: b}).run(watermark) })
		workers.Go((&compactor{box: b}).run)
		(&sweeper{box: b}).run()
	}

	b.allRegistered.Store(false)
	workers.Wait()
	var consumers []*consumer

	b.mu.Lock()
	for _, s := range b.sessions {
		if s.consumer != nil {
			consumers = append(consumers, s.consumer)
		}
	}
	b.mu.Unlock()

	for _, c := range consumers {
		c.end(b.err())
	}
	_ = b.saveAll() // fails the QoS 2 calls
	return context.Cause(b.ctx)
}

// err returns the error of calls after the box has ended, and nil before.
func (b *box) err() error {
	switch {
	case b.ctx.Err() == nil:
		return nil
	case context.Cause(b.ctx) == error(errDropped):
		return errDropped
	}
	return rpc.ErrNotLeader
}

// await waits until ch is closed.
func (b *box) await(ctx context.Context, ch <-chan struct{}) error {
	select {
	case <-ch:
	case <-b.ctx.Done():
	case <-ctx.Done():
		return errTimedOut
	}
	return b.err()
}

// awaitIndex waits until the lists have the records that are committed now.
func (b *box) awaitIndex(ctx context.Context) error {
	for end := b.end(); ; {
		changed := b.progress.Wait()
		b.mu.Lock()
		done := b.indexed >= end
		b.mu.Unlock()
		if done {
			return nil
		}
		if err := b.await(ctx, changed); err != nil {
			return err
		}
	}
}

// end returns the offset of the next record to be committed.
func (b *box) end() int64 {
	_, end := b.partition.Bounds()
	return end
}

// assumeOnline reports whether the consumers of the previous leader or box may still rejoin, so that
// every session must be treated as online.
func (b *box) assumeOnline() bool {
	return b.inboxes.rejoining.Load() > 0 || !b.inboxes.leader.ClaimPeriodOver()
}

func (b *box) discard(reason kernel.DiscardReason, n int64, clientID string) {
	b.cfg.Discards.Add(reason, n, kernel.DiscardSource{Tenant: b.tenant, Client: clientID})
}

// writable returns an error if a commit would be refused. Checking it before a change keeps a full
// disk from ending the box.
func (b *box) writable() error {
	if err := b.err(); err != nil {
		return err
	}
	if !b.store.HasSpace(4 * commitBytes) {
		return errNoSpace
	}
	return nil
}

// commit stores writes, in several commits if they are many. The writes in more all go into the last commit. The caller
// holds mu, which is released while commit waits. A failure ends the box.
func (b *box) commit(writes, more []kernel.KV) error {
	var waits []func(context.Context) error
	err := b.err()
	for last := len(writes)+len(more) == 0; !last && err == nil; {
		n := chunkLength(writes)
		chunk := writes[:n:n]
		writes = writes[n:]
		last = len(writes) == 0
		if last {
			chunk = append(chunk, more...)
		}
		var wait func(context.Context) error
		wait, err = b.store.BeginPut(b.inboxes.leader.Term(), chunk)
		waits = append(waits, wait)
	}

	if err == nil {
		b.mu.Unlock()
		for i := 0; i < len(waits) && err == nil; i++ {
			err = waits[i](b.ctx)
		}
		b.mu.Lock()
	}

	if err != nil {
		b.fail(err)
	}
	return err
}

// chunkLength returns how many of the writes fit in one commit.
func chunkLength(writes []kernel.KV) (n int) {
	for size := 0; n < min(len(writes), commitKeys) && size < commitBytes; n++ {
		size += len(writes[n].Key) + len(writes[n].Value)
	}
	return n
}

// readSession reads the stored state of a session.
func (b *box) readSession(clientID string) (*session, error) {
	s := &session{clientID: clientID}
	prefix := b.keys.cursor(clientID)
	if value, err := b.store.Get(prefix); value == nil { // cheaper than an iteration
		return s, err
	}
	return s, b.store.Iterate(prefix, func(key, value []byte) error { return s.decode(key[len(prefix):], value) })
}

// use returns a session, which stays in memory until done is called. The caller holds mu.
func (b *box) use(clientID string) (*session, error) {
	if err := b.err(); err != nil {
		return nil, err
	}

	s := b.sessions[clientID]
	if s == nil {
		var err error
		if s, err = b.readSession(clientID); err != nil {
			return nil, err
		}

		if b.loading.take(clientID) {
			b.register(s)
		} else {
			s.eachFloor(b.lists, func(sub *subscription, floor int64) {
				sub.floor = floor
				sub.filter = b.lists.index.find(keyOf([]byte(sub.route())))
			})
		}
		b.sessions[clientID] = s
	}
	s.users++
	return s, nil
}

// done reverses use. The caller holds mu.
func (b *box) done(s *session) {
	s.users--
	b.evict(s)
}

// evict removes a session from memory if it is not needed there. The caller holds mu.
func (b *box) evict(s *session) {
	if _, stale := b.staleFloors[s]; s.users == 0 && !s.online && s.consumer == nil &&
		!s.dirty && !stale && b.sessions[s.clientID] == s {
		delete(b.sessions, s.clientID)
	}
}

// register adds the subscriptions of a stored session to the lists. The caller holds mu.
func (b *box) register(s *session) {
	b.widest = max(b.widest, len(s.subs))
	s.eachFloor(b.lists, func(sub *subscription, floor int64) {
		sub.floor = floor
		b.lists.add(sub)
	})
}

// raiseFloorsAndEncode updates a session's floors, and returns the write of its cursor. The caller holds mu, and
// proposes the write before it releases mu, so that no trim that the new floors allow is committed before the cursor.
func (b *box) raiseFloorsAndEncode(s *session) kernel.KV {
	b.raiseFloors(s)
	return b.cursorWrite(s)
}

// raiseFloors updates the floors of a session from its cursor. The caller holds mu, and the cursor must be proposed
// by the time mu is released.
func (b *box) raiseFloors(s *session) {
	s.eachFloor(b.lists, b.lists.setFloor)
	s.shrink()
	delete(b.staleFloors, s)
}

func (b *box) cursorWrite(s *session) kernel.KV {
	return kernel.KV{Key: b.keys.cursor(s.clientID), Value: s.encode()}
}

// readList returns the next entries of a list from an offset on, or none at its end. The caller
// holds mu, which is released while a block is read.
func (b *box) readList(f *filter, offset int64) ([]entry, error) {
	for f.bytes > 0 && offset < f.storedEnd {
		key, storedEnd := f.key, f.storedEnd
		b.mu.Unlock()
		entries, err := b.readBlock(key, offset)
		b.mu.Lock()
		if len(entries) > 0 || err != nil {
			return entries, err
		}
		offset = storedEnd
	}

	if t := b.lists.tails[f]; t != nil {
		return t.next(offset), nil
	}
	return nil, nil
}

// readBlock returns the entries from an offset on in the first block that has any.
func (b *box) readBlock(f filterKey, offset int64) (entries []entry, err error) {
	err = b.store.IterateFrom(b.keys.list(f), b.keys.block(f, offset), func(_, value []byte) (err error) {
		entries, err = decodeBlock(nil, value)
		return cmp.Or(err, kv.ErrStop)
	})
	return from(entries, offset), err
}
