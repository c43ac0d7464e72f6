// Package repair restores the segments that a replica cannot read. See ../../DESIGN.md.
package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/storage/log"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// leaderFetchRate and pullIdle are the fetch rates of a leader and of a follower, in bytes per second. Neither limit
// applies while a reader waits.
const (
	leaderFetchRate = 32 << 20
	pullIdle        = 128 << 20
	pullChunk       = 256 << 10
)

// Fetcher restores missing and damaged segments: it reads the local file again, or copies the segment from
// another replica. A background goroutine calls Step. Interrupted transfers resume where they stopped.
// It implements log.Repairer.
type Fetcher struct {
	Group    uint32
	source   Source // nil: nothing can be pulled
	store    SegmentStore
	metrics  *Metrics
	Logger   zerolog.Logger
	Peers    func() bool // there are other replicas
	IsLeader func() bool
	Now      func() int64             // monotonic nanoseconds
	Pause    func(time.Duration) bool // false: the group stops; nil: nothing waits
	Wake     chan struct{}            // capacity 1
	Urgent   atomic.Bool              // a reader waits
	// HasBucket means that missing segments which are remote need not be fetched.
	HasBucket bool

	fetching sync.Mutex    // held during a download
	offered  atomic.Bool   // a peer has a checkpoint that this replica needs and has not installed
	input    atomic.Uint64 // see NeedInput

	mu       sync.Mutex
	install  func(io.Reader) error // installs a peer's checkpoint; nil until set
	suspects map[uint64]*suspect   // by segment
	answers  map[uint64]answer     // of the peers, by segment
	verify   map[uint64]bool       // segments of which a peer has sent a corrupt or incomplete copy
	reached  map[uint64]int64      // by segment: the most bytes that any attempt to fetch it has stored
	entries  error                 // why a log entry cannot be read, or nil
	lacking  int64                 // since when the replica has not been whole, or 0
	stuck    Stuck
	allStuck bool     // every peer has answered that it is stuck too
	later    []uint64 // see SetLaterMerges
	furthest uint64   // the result of SetLaterMerges
}

// answer is the outcome of the last request for a segment that no peer has sent.
type answer uint8

const (
	notAsked  answer = iota
	undecided        // a peer may have it
	noCopy           // no peer has an intact copy
	lost             // no peer has an intact copy, or a checkpoint that replaces it
)

// SegmentStore is the local replica that a Fetcher repairs.
type SegmentStore interface {
	// Log returns the current log. Installing a checkpoint replaces it.
	Log() *log.Log
	// Adopt adds a fetched segment to l, unless l has been replaced.
	Adopt(l *log.Log, id uint64) error
	// Repaired is called after each round of fetches.
	Repaired()
}

// Metrics counts repairs.
type Metrics struct {
	Pulled      atomic.Uint64 // segments fetched
	PulledBytes atomic.Uint64
	NewBytes    atomic.Uint64 // fetched and stored, without those that an earlier attempt had stored too
	Rebased     atomic.Uint64 // checkpoints installed because no peer had a missing segment
}

// NewFetcher returns a fetcher for a data group. Set Peers, IsLeader and Now before use.
func NewFetcher(group uint32, source Source, store SegmentStore, metrics *Metrics, logger zerolog.Logger) *Fetcher {
	return &Fetcher{
		Group:    group,
		source:   source,
		store:    store,
		metrics:  metrics,
		Logger:   logger,
		Wake:     make(chan struct{}, 1),
		suspects: make(map[uint64]*suspect),
		answers:  make(map[uint64]answer),
		reached:  make(map[uint64]int64),
		verify:   make(map[uint64]bool),
	}
}

// Notify signals Wake without blocking.
func (f *Fetcher) Notify() {
	wakeup.Signal(f.Wake)
}

// Step tries to restore all missing and damaged segments. After an error the caller retries later. Step returns no error
// for a segment that no peer has, so the caller also calls it from time to time unless the replica is Whole.
func (f *Fetcher) Step(ctx context.Context) error {
	defer f.store.Repaired() // a merge or a split may have waited

	f.checkEntries()
	var errs []error
	var unsent []uint64
	for _, st := range f.due() {
		if f.recheck(st) {
			continue
		}

		err := f.Fetch(ctx, st.ID)
		if errors.Is(err, errNotSent) && !st.Remote { // no checkpoint would replace an object
			unsent = append(unsent, st.ID)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}

	if id := f.input.Load(); id != 0 && !f.isSuspect(id) {
		if err := f.Fetch(ctx, id); err != nil {
			errs = append(errs, err)
		}
	}

	errs = append(errs, f.rebase(ctx, unsent))
	f.noteProgress()
	return errors.Join(errs...)
}

// hasPeers reports whether there is anyone to ask.
func (f *Fetcher) hasPeers() bool { return f.source != nil && f.Peers() }

// Fetch replaces a segment by the copy of a peer now. The error matches fs.ErrNotExist if no peer has an
// intact one.
func (f *Fetcher) Fetch(ctx context.Context, id uint64) error {
	err := fs.ErrNotExist
	if f.hasPeers() {
		err = f.fetch(ctx, id)
	}
	if err == nil {
		f.forget(id)
		return nil
	}

	st, _ := f.store.Log().Segment(id)
	final := st.Remote || !f.hasPeers() // no checkpoint would replace it
	f.mu.Lock()
	defer f.mu.Unlock()

	switch {
	case !errors.Is(err, fs.ErrNotExist):
		f.answers[id] = undecided
	case final:
		f.answers[id] = lost
	default:
		f.answers[id] = max(f.answers[id], noCopy)
	}
	return err
}

// forget ends all work on a segment that can be read again, or is no longer needed.
func (f *Fetcher) forget(id uint64) {
	f.input.CompareAndSwap(id, 0)
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.suspects, id)
	delete(f.answers, id)
	delete(f.verify, id)
	delete(f.reached, id)
}

// NeedInput schedules the fetch of a segment that a merge or a compaction step cannot read, even if it has no live
// records. It replaces the previous request; an id of 0 only cancels the previous request.
func (f *Fetcher) NeedInput(id uint64) {
	if f.input.Swap(id) != id && id != 0 {
		f.Notify()
	}
}

// Exclusively calls download while the Fetcher downloads nothing, because both may write the same file.
func (f *Fetcher) Exclusively(download func() error) error {
	f.fetching.Lock()
	defer f.fetching.Unlock()
	return download()
}

// fetch downloads one segment and adds it to the log.
func (f *Fetcher) fetch(ctx context.Context, id uint64) error {
	f.fetching.Lock()
	defer f.fetching.Unlock()

	records := f.store.Log()
	fetch, err := records.Fetch(id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the segment is no longer needed
	}

	if err == nil && fetch.Offset() < fetch.Size() {
		if err = f.receive(ctx, id, fetch); err != nil {
			err = errors.Join(err, fetch.Stop())
		}
	}
	if err == nil {
		err = fetch.Finish()
	}
	if err != nil && !errors.Is(err, errNotSent) { // the peer's copy may be corrupt or truncated
		f.mu.Lock()
		f.verify[id] = true
		f.mu.Unlock()
	}

	if err != nil {
		return fmt.Errorf("store: pull segment %s: %w", log.SegmentName(id), err)
	}
	err = f.store.Adopt(records, id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("store: pull segment %s: %w", log.SegmentName(id), err)
	}

	f.metrics.Pulled.Add(1)
	f.Logger.Info().Uint32("data_group", f.Group).Str("segment", log.SegmentName(id)).Int64("bytes", fetch.Size()).
		Msg("fetched a segment from another replica")
	return nil
}

// errNotSent distinguishes a request that no peer has accepted from an interrupted transfer.
var errNotSent = errors.New("no peer sends it")

// receive streams a segment from a peer into fetch.
func (f *Fetcher) receive(ctx context.Context, id uint64, fetch *log.Fetch) error {
	request := Request{Kind: SegmentFile, Index: id}
	f.mu.Lock()
	if f.verify[id] {
		request.Kind = VerifiedSegment
	}
	f.mu.Unlock()

	r, err := f.source.Segment(ctx, f.Group, request.ID(), fetch.Offset())
	if err != nil {
		return fmt.Errorf("%w: %w", errNotSent, err)
	}

	buf := make([]byte, pullChunk)
	for fetch.Offset() < fetch.Size() {
		n, err := r.Read(buf[:min(int64(len(buf)), fetch.Size()-fetch.Offset())])
		if n > 0 {
			f.metrics.PulledBytes.Add(uint64(n))
			if _, err := fetch.Write(buf[:n]); err != nil {
				return errors.Join(err, r.Close())
			}
			f.countStored(id, fetch.Offset())
		}

		if errors.Is(err, io.EOF) && fetch.Offset() < fetch.Size() {
			err = io.ErrUnexpectedEOF
		}
		if err == nil {
			err = f.pace(n)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return errors.Join(fmt.Errorf("at %d of %d: %w", fetch.Offset(), fetch.Size(), err), r.Close())
		}
	}

	return r.Close()
}

// countStored updates Metrics.NewBytes after a segment has been stored up to offset.
func (f *Fetcher) countStored(id uint64, offset int64) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if gain := offset - f.reached[id]; gain > 0 {
		f.reached[id] = offset
		f.metrics.NewBytes.Add(uint64(gain))
	}
}

func (f *Fetcher) pace(n int) error {
	if f.Pause == nil || f.Urgent.Load() || n == 0 {
		return nil
	}
	rate := int64(pullIdle)
	if f.IsLeader() {
		rate = leaderFetchRate
	}
	if !f.Pause(time.Duration(int64(n) * int64(time.Second) / rate)) {
		return context.Canceled
	}
	return nil
}

// Prioritize implements log.Repairer. It lifts the rate limit.
func (f *Fetcher) Prioritize() {
	if !f.Urgent.Swap(true) {
		f.Notify()
	}
}

// Source fetches segment files from other replicas.
type Source interface {
	// Segment streams a segment file from offset from. Implementations should rotate among
	// peers, because a copy may be corrupt. The error may match fs.ErrNotExist only if
	// every peer has answered with that error. The ID is that of a Request.
	Segment(ctx context.Context, group uint32, id uint64, from int64) (io.ReadCloser, error)
}
