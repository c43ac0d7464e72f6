package tier

import (
	"context"
	"errors"
	"io/fs"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/segment"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// Replica is a Manager's view of its replica of a data group.
type Replica interface {
	// Locker excludes the writer of the log.
	sync.Locker
	// Log returns the current log. Installing a checkpoint replaces it.
	Log() *log.Log
	// Term returns the term in which the replica leads and has applied all earlier entries, or 0.
	Term() uint64
	// Now returns the wall-clock time.
	Now() time.Time
	// LowOnSpace reports whether local copies should be evicted before their local retention ends.
	LowOnSpace() bool
	// Policy returns the settings of a partition's topic.
	Policy(partition uint64) Policy

	// AddRemote commits a command in term that calls log.Log.AddRemote on all replicas.
	AddRemote(ctx context.Context, term uint64, r log.RemoteSegment) error
	// ForgetRemote commits a command in term that calls log.Log.ForgetRemote on all replicas.
	ForgetRemote(ctx context.Context, term uint64, ids []uint64) error
	// Separate copies a run into a segment of its own on all replicas. It returns false if
	// it cannot do so now.
	Separate(ctx context.Context, term uint64, run segment.Run) bool
	// Rewrite copies the live records of a remote segment into a new one on all replicas. It returns
	// false if it cannot do so now.
	Rewrite(ctx context.Context, term uint64, st log.SegmentStat) bool
	// Lost reports that an object has no intact copy.
	Lost(Damage)
	// FetchFromPeer replaces the local copy of a segment by that of another replica.
	FetchFromPeer(ctx context.Context, id uint64) error
	// Adopted reports that a segment is no longer missing.
	Adopted()
}

// Policy holds a topic's settings for tiered storage.
type Policy struct {
	// Compacted topics stay local, because compaction rewrites them again and again.
	Compacted bool
	// A record needs no local copy once it is as old as Age, or once Bytes bytes follow it in its partition. A negative
	// value means no limit.
	Age   time.Duration
	Bytes int64
}

const (
	stepEvery = time.Second
	// transfers is the number of segments that a Manager uploads or verifies at once.
	transfers = 4
	// summaryTransfers is the number of segment summaries that a Manager fetches at once. Summaries are small.
	summaryTransfers = 16
	// logEvery limits the log lines about failures.
	logEvery = time.Minute
)

// Manager moves the segments of one replica to the object store, and implements log.Remote for it.
// It is safe for concurrent use, except that only one goroutine may call Run or Step.
type Manager struct {
	bucket  *Bucket
	group   uint32
	prefix  string
	replica Replica
	logger  zerolog.Logger
	tasks   *background.Reporter
	wake    chan struct{} // capacity 1
	nextLog atomic.Int64  // Unix nanoseconds

	collector          collector
	uploads, evictions search
	sparse             map[uint64]time.Time // when each remote segment was first seen mostly dead; see rewriteDue

	repairing sync.Mutex // held during repairs, so that Step and Recheck never repair one segment at once

	mu       sync.Mutex
	damage   map[uint64]*damage   // by segment ID
	verified map[uint64]time.Time // when objects were last found intact; recent ones only
	waiting  map[uint64]time.Time // by segment ID, the time before which the segment is not examined
}

// NewManager returns the Manager of a replica. It does not call replica.
func (b *Bucket) NewManager(group uint32, replica Replica) *Manager {
	return &Manager{
		bucket:    b,
		group:     group,
		prefix:    groupPrefix(b.cfg.Cluster, group),
		replica:   replica,
		logger:    b.cfg.Logger.With().Uint32("data_group", group).Logger(),
		wake:      make(chan struct{}, 1),
		tasks:     b.cfg.Tasks.Reporter(b.ctx, background.DataGroup(group)),
		evictions: search{remote: true},
		damage:    make(map[uint64]*damage),
		verified:  make(map[uint64]time.Time),
		waiting:   make(map[uint64]time.Time),
	}
}

// Key returns the key of a segment's object.
func (m *Manager) Key(meta log.SegmentMeta) string { return m.prefix + objectName(meta) }

func (m *Manager) object(meta log.SegmentMeta) *object {
	return &object{key: m.Key(meta), meta: meta, damaged: m.suspect}
}

// Read implements log.Remote.
func (m *Manager) Read(meta log.SegmentMeta, b []byte, pos int64) *log.PendingError {
	return m.bucket.cache.read(m.object(meta), b, pos)
}

// ReadAhead implements log.Remote.
func (m *Manager) ReadAhead(meta log.SegmentMeta, pos, n int64) {
	m.bucket.cache.readAhead(m.object(meta), pos, n)
}

// Damaged implements log.Remote.
func (m *Manager) Damaged(meta log.SegmentMeta, cause *log.CorruptionError) *log.PendingError {
	m.suspect(meta, cause)
	return &log.PendingError{Segment: meta.ID, Ready: m.bucket.cache.expire(m.Key(meta), cause.Pos, cause.Length), Err: cause}
}

// Wake makes Run take a step now.
func (m *Manager) Wake() {
	wakeup.Signal(m.wake)
}

// Run calls Step and probes the store until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	var probing sync.WaitGroup
	defer probing.Wait()
	probing.Go(func() { // probe in a separate goroutine, because a transfer in Step may hang for a long time
		repeat(ctx, nil, func() bool {
			if m.active() {
				m.bucket.probe(ctx)
			}
			return false
		})
	})
	repeat(ctx, m.wake, func() bool { return m.bucket.Outage() == nil && m.Step(ctx) })
}

// repeat calls step at each interval and wakeup, and again at once if it returns true.
func repeat(ctx context.Context, wake <-chan struct{}, step func() bool) {
	tick := time.NewTicker(stepEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		if step() {
			continue
		}
		select {
		case <-tick.C:
		case <-wake:
		case <-ctx.Done():
		}
	}
}

// active reports whether the replica uses the store.
func (m *Manager) active() bool { return m.bucket.cfg.Enabled || m.replica.Log().Tiered() }

// Step does some of the work that is due, and reports whether it moved a segment.
func (m *Manager) Step(ctx context.Context) (progress bool) {
	if !m.active() {
		return false
	}

	m.forgetOld()
	l := m.replica.Log()
	progress = m.fetchSummaries(ctx, l)
	term := m.replica.Term()
	if m.bucket.cfg.ReadOnly {
		term = 0 // all that a leader adds is to write and delete objects
	}
	if term != 0 {
		m.report(m.collect(ctx, l, term), "failed to delete or list objects; will retry")
	}

	m.repairAll(ctx, l)
	if !m.bucket.cfg.Enabled {
		return progress
	}

	progress = m.evictDue(ctx, l) || progress
	if term != 0 {
		progress = m.uploadDue(ctx, l, term) || progress
		progress = m.rewriteDue(ctx, l, term) || progress
	}
	return progress
}

// fetchSummaries downloads the summaries of remote segments that are missing on this replica, which makes those
// segments readable.
func (m *Manager) fetchSummaries(ctx context.Context, l *log.Log) (progress bool) {
	var due []log.SegmentMeta
	for _, s := range l.Missing() {
		if s.Remote && !m.isDamaged(s.ID) && len(due) < 16*summaryTransfers {
			due = append(due, s.SegmentMeta)
		}
	}
	return m.each(due, summaryTransfers, "failed to fetch the run table of a remote segment; its readers wait",
		func(meta log.SegmentMeta) error {
			err := m.adopt(ctx, l, meta)
			if isDamage(err) || errors.Is(err, log.ErrCorrupt) || errors.Is(err, segment.ErrVersion) {
				m.suspect(meta, err)
			}
			return err
		})
}

func (m *Manager) adopt(ctx context.Context, l *log.Log, meta log.SegmentMeta) error {
	if err := l.SaveSummary(meta, objectReader{ctx, m.bucket, m.Key(meta)}); err != nil {
		return err
	}
	defer m.replica.Adopted()
	m.replica.Lock()
	defer m.replica.Unlock()
	if m.replica.Log() != l {
		return fs.ErrNotExist
	}
	return l.Adopt(meta.ID)
}

// each calls fn for the segments concurrently, and reports whether a call succeeded.
func (m *Manager) each(list []log.SegmentMeta, limit int, failure string, fn func(log.SegmentMeta) error) bool {
	var succeeded atomic.Bool
	var workers errgroup.Group
	workers.SetLimit(limit)

	for _, meta := range list {
		workers.Go(func() error {
			err := fn(meta)
			if err == nil {
				succeeded.Store(true)
			}
			m.report(err, failure)
			return nil
		})
	}
	_ = workers.Wait() // the workers return no errors
	return succeeded.Load()
}

// ErrNotLeader matches the errors of a Replica whose term has ended.
var ErrNotLeader = errors.New("tier: the replica does not lead")

// report records an outcome. It counts and logs a failure, unless the work has merely become unnecessary or must wait.
func (m *Manager) report(err error, text string) {
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, log.ErrInUse) ||
		errors.Is(err, ErrNotLeader) || errors.Is(err, context.Canceled) {
		return
	}

	action, _, _ := strings.Cut(text, ";") // the rest is the consequence
	m.tasks.Report(background.Task{
		Name:     "tiered_storage",
		Title:    "Tiered storage has " + action,
		Patience: background.Retried,
		Expiry:   30 * time.Second,
		Advice:   "Check the permissions of the bucket, and see `trivium tiered-storage status`.",
	}, err)
	if err == nil {
		return
	}

	m.bucket.Metrics.Errors.Add(1)
	due := m.nextLog.Load()
	if now := time.Now(); now.UnixNano() >= due && m.nextLog.CompareAndSwap(due, now.Add(logEvery).UnixNano()) {
		m.logger.Warn().Err(err).Msg(text)
	}
}

// Status describes the live segments of a replica.
type Status struct {
	RemoteSegments int
	RemoteBytes    int64 // in the object store
	LocalBytes     int64 // on this node's disk
	LocalOnlyBytes int64 // on this node's disk and not in the object store
	// Damaged lists the keys of the objects that are damaged and have no intact copy.
	Damaged []string
}

// Status describes the replica.
func (m *Manager) Status() Status {
	var s Status
	for _, d := range m.Damage() {
		s.Damaged = append(s.Damaged, d.Key)
	}

	for _, st := range m.replica.Log().Segments() {
		if !isLive(st) {
			continue
		}

		if st.Remote {
			s.RemoteSegments++
			s.RemoteBytes += st.Size
		}
		if !isLocal(st) {
			continue
		}

		s.LocalBytes += st.Size
		if !st.Remote {
			s.LocalOnlyBytes += st.Size
		}
	}
	return s
}

func isLocal(st log.SegmentStat) bool { return !st.Missing && !st.Evicted }

func isLive(st log.SegmentStat) bool { return st.Runs > 0 || st.Missing }
