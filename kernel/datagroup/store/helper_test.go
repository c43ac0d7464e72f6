package store

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/kv"
	"github.com/trivium-mq/trivium/storage/raftgroup"
	"github.com/trivium-mq/trivium/storage/vfs"
	"github.com/trivium-mq/trivium/storage/wakeup"
	"github.com/trivium-mq/trivium/storage/wal"
)

// node holds the data directory and settings that survive reopening a group.
type node struct {
	t             testing.TB
	fs            vfs.FS
	dir           string
	kv            *kv.Store
	wal           *wal.WAL
	limits        Limits
	keep          int64 // Raft.KeepBytes
	now           func() time.Time
	onDeadLetters func(*DeadLetterBatch)
	onDisk        func(low bool, free, floor int64)

	configure func(*Config) // may be nil
}

func newNode(t testing.TB, fs vfs.FS, dir string) *node {
	t.Helper()
	store, err := kv.OpenMemory()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	return &node{t: t, fs: fs, dir: dir, kv: store}
}

func (n *node) open() *Replica {
	n.t.Helper()
	g, err := n.tryOpen()
	if err != nil {
		n.t.Fatal(err)
	}
	ready(n.t, g)
	return g
}

func (n *node) tryOpen() (*Replica, error) {
	n.t.Helper()
	var err error
	if err = n.fs.MkdirAll(n.dir); err != nil {
		n.t.Fatal(err)
	}
	n.wal, err = wal.Open(n.fs, filepath.Join(n.dir, "wal"), wal.Options{FileSize: 16 << 20})
	if err != nil {
		n.t.Fatal(err)
	}
	cfg := Config{
		ID:            1,
		FS:            n.fs,
		Dir:           filepath.Join(n.dir, "p1"),
		WAL:           n.wal.Group(1),
		KV:            n.kv,
		Raft:          Raft{NodeID: "n1", Bootstrap: []raftgroup.Server{{ID: "n1", Address: "n1"}}, KeepBytes: n.keep},
		Shards:        2,
		Logger:        zerolog.Nop(),
		Limits:        n.limits,
		Now:           n.now,
		OnDeadLetters: n.onDeadLetters,
		OnDisk:        n.onDisk,
	}

	if n.configure != nil {
		n.configure(&cfg)
	}
	return Open(cfg)
}

func (n *node) close(g *Replica) {
	n.t.Helper()
	g.Close()
	if err := n.wal.Close(); err != nil {
		n.t.Fatal(err)
	}
}

func ready(t testing.TB, g *Replica) {
	t.Helper()
	if err := g.WaitReady(soon(t)); err != nil {
		t.Fatal(err)
	}
}

func soon(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

func volatileGroup(t testing.TB, limits Limits) *Replica {
	t.Helper()
	g, err := OpenVolatile(Config{Shards: 2, Logger: zerolog.Nop(), Limits: limits})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(g.Close)
	return g
}

// queue creates a topic with parts partitions and its owner share group.
func queue(t testing.TB, g *Replica, n byte, parts int, r kernel.Retention) ([]PartitionID, ShareGroupID) {
	t.Helper()
	specs := make([]PartitionSpec, parts)
	for i := range specs {
		specs[i] = PartitionSpec{Index: int32(i), Retention: r}
	}
	ids, err := g.CreatePartitions(soon(t), topicN(n), specs, 1)
	if err != nil {
		t.Fatal(err)
	}
	return ids, group(t, g, ShareGroupSpec{
		Address:   kernel.QueueAddress("/", fmt.Sprint("q", n)),
		Topic:     topicN(n),
		Owner:     true,
		FromStart: true,
	})
}

func group(t testing.TB, g *Replica, spec ShareGroupSpec) ShareGroupID {
	t.Helper()
	id, err := g.CreateGroup(soon(t), spec, 1)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func topicN(n byte) kernel.TopicID { return kernel.TopicID{15: n} }

// numbered returns a record whose value is n.
func numbered(n uint64) *kernel.Record {
	return &kernel.Record{Value: binary.BigEndian.AppendUint64(nil, n), Timestamp: 1000 + int64(n)}
}

func numberOf(v *kernel.View) uint64 { return binary.BigEndian.Uint64(v.Value) }

// answers collects publish results.
type answers struct {
	mu      sync.Mutex
	results map[uint64]kernel.Result
	twice   int
	flushed bool
	changed chan struct{}
}

func newAnswers() *answers {
	return &answers{results: make(map[uint64]kernel.Result), changed: make(chan struct{}, 1)}
}

func (a *answers) Completed(token uint64, res kernel.Result) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, ok := a.results[token]; ok {
		a.twice++
	}
	a.results[token] = res
	a.flushed = false
}

func (a *answers) Flush() {
	a.mu.Lock()
	a.flushed = true
	a.mu.Unlock()
	wakeup.Signal(a.changed)
}

// wait waits for n results and returns them by token.
func (a *answers) wait(t testing.TB, n int) map[uint64]kernel.Result {
	t.Helper()
	ctx := soon(t)
	for {
		a.mu.Lock()
		done := len(a.results) >= n && a.flushed
		a.mu.Unlock()
		if done {
			break
		}
		select {
		case <-a.changed:
		case <-ctx.Done():
			t.Fatalf("timed out with %d publishes completed, want %d", len(a.results), n)
		}
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.twice > 0 {
		t.Fatalf("%d publishes completed twice", a.twice)
	}
	return a.results
}

// got is a recorded delivery.
type got struct {
	packetID    uint64
	partition   int32
	offset      int64
	acquired    int32
	failed      int32
	redelivered bool
}

// sink is a receiver that records its deliveries.
type sink struct {
	mu      sync.Mutex
	list    []got
	ended   error
	changed chan struct{}
	each    func(kernel.Delivery)
}

func newSink() *sink { return &sink{changed: make(chan struct{}, 1)} }

func (s *sink) Deliver(batch []kernel.Delivery) {
	s.mu.Lock()
	for _, d := range batch {
		s.list = append(s.list, got{numberOf(d.Record), d.Partition, d.Offset, d.Acquired, d.Failed, d.Redelivered})
		if s.each != nil {
			s.each(d)
		}
	}

	s.mu.Unlock()
	wakeup.Signal(s.changed)
}

func (s *sink) Ended(reason error) {
	s.mu.Lock()
	s.ended = reason
	s.mu.Unlock()
	wakeup.Signal(s.changed)
}

// wait waits for n deliveries in total and returns them.
func (s *sink) wait(t testing.TB, n int) []got {
	t.Helper()
	s.until(t, func() bool { return len(s.list) >= n })
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.list
}

func (s *sink) waitEnded(t testing.TB) error {
	t.Helper()
	s.until(t, func() bool { return s.ended != nil })
	return s.ended
}

func (s *sink) until(t testing.TB, ok func() bool) {
	t.Helper()
	ctx := soon(t)
	for {
		s.mu.Lock()
		done := ok()
		s.mu.Unlock()
		if done {
			return
		}
		select {
		case <-s.changed:
		case <-ctx.Done():
			t.Fatalf("timed out waiting on the consumer: %d records received, end reason %v", len(s.list), s.ended)
		}
	}
}

func publish(t testing.TB, g *Replica, set *TargetSet, from, to uint64) map[uint64]kernel.Result {
	t.Helper()
	return publishRecords(t, g, set, from, to, numbered)
}

// incompressible returns a numbered record with a pseudo-random key of the given size.
func incompressible(n uint64, size int) *kernel.Record {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], n)
	r := numbered(n)
	r.Key = make([]byte, size)
	_, _ = rand.NewChaCha8(seed).Read(r.Key) // never fails
	return r
}

// publishRecords is publish for the records that newRecord returns.
func publishRecords(
	t testing.TB,
	g *Replica,
	set *TargetSet,
	from, to uint64,
	newRecord func(uint64) *kernel.Record,
) map[uint64]kernel.Result {
	t.Helper()
	a := newAnswers()
	for n := from; n < to; n++ {
		if err := g.Append(set, newRecord(n), a, n); err != nil {
			t.Fatal(err)
		}
	}
	return a.wait(t, int(to-from))
}

func join(t testing.TB, g *Replica, id ShareGroupID, opt kernel.ConsumerOptions, to kernel.Receiver) *Consumer {
	t.Helper()
	accepts := &accepter{Receiver: to}
	if opt.AutoSettle && to != nil {
		to = accepts
	}

	c, err := g.Join(id, opt, to)
	if err != nil {
		t.Fatal(err)
	}
	accepts.consumer = c
	return c
}

// accepter accepts each batch, as an adapter does for a client that sends no acks.
type accepter struct {
	kernel.Receiver
	consumer *Consumer
}

func (a *accepter) Deliver(batch []kernel.Delivery) {
	kernel.SettleBatch(a.consumer, kernel.Accept, batch)
	a.Receiver.Deliver(batch)
}

// AppendBatch appends a batch to p and, if p takes it, to the partitions in also.
func (rep *Replica) AppendBatch(p PartitionID, batch []byte, done kernel.Completion, token uint64, also ...PartitionID) error {
	set := rep.Targets(append([]PartitionID{p}, also...)...)
	return rep.AppendEncoded(set, &EncodedBatch{First: p, Raw: batch}, done, token)
}

// AppendTransactional appends a batch of a transaction to p.
func (rep *Replica) AppendTransactional(p PartitionID, batch []byte, t Transaction, done kernel.Completion, token uint64) error {
	return rep.AppendEncoded(rep.Targets(p), &EncodedBatch{First: p, Raw: batch, Transaction: t}, done, token)
}

// AppendIdempotent is AppendRecord with only a key.
func (rep *Replica) AppendIdempotent(
	set *TargetSet,
	r *kernel.Record,
	key kernel.IdempotencyKey,
	done kernel.Completion,
	token uint64,
) error {
	return rep.AppendRecord(set, r, RecordOptions{Key: key}, done, token)
}
