// Package repair fetches missing and corrupt segments from other replicas.
package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/storage/log"
)

// Fetch rates in bytes per second. A leader fetches more slowly; neither limit applies
// while a reader waits.
const (
	leaderFetchRate = 32 << 20
	pullIdle        = 128 << 20
	pullChunk       = 256 << 10
)

// Fetcher copies missing or corrupt segments from other replicas. A background goroutine
// calls Step. Interrupted transfers resume where they stopped.
type Fetcher struct {
	Group    uint32
	source   Source // nil: nothing can be pulled
	store    SegmentStore
	metrics  *Metrics
	Logger   zerolog.Logger
	Peers    func() bool // there are other replicas
	IsLeader func() bool
	Pause    func(time.Duration) bool // false: the group stops; nil: nothing waits
	Wake     chan struct{}            // capacity 1
	Urgent   atomic.Bool              // a reader waits for a missing segment
	// HasBucket means that missing segments which are remote need not be fetched.
	HasBucket bool

	fetching sync.Mutex    // held during a download
	behind   atomic.Bool   // see Rebase
	offered  atomic.Bool   // a peer has a checkpoint that this replica needs and has not installed
	input    atomic.Uint64 // see NeedInput

	mu          sync.Mutex
	install     func(io.Reader) error // installs a peer's checkpoint; nil until set
	corrupt     map[uint64]bool       // segments to replace; true once verified as corrupt
	unavailable map[uint64]struct{}   // segments that no peer has
	lost        map[uint64]bool       // unavailable segments that no checkpoint or object replaces
	badCopies   map[uint64]int        // fetches that failed verification, by segment
}

// maxBadCopies is the number of corrupt copies after which a segment counts as
// unavailable: about two per replica.
const maxBadCopies = 6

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
	Rebased     atomic.Uint64 // checkpoints installed because no peer had a missing segment
}

// NewFetcher returns a fetcher for a data group. Set Peers and IsLeader before use.
func NewFetcher(group uint32, source Source, store SegmentStore, metrics *Metrics, logger zerolog.Logger) *Fetcher {
	return &Fetcher{Group: group, source: source, store: store, metrics: metrics, Logger: logger,
		Wake: make(chan struct{}, 1), corrupt: make(map[uint64]bool), unavailable: make(map[uint64]struct{}),
		lost: make(map[uint64]bool), badCopies: make(map[uint64]int)}
}

// Notify signals Wake without blocking.
func (f *Fetcher) Notify() {
	select {
	case f.Wake <- struct{}{}:
	default:
	}
}

// Step fetches all missing and corrupt segments. After an error the caller retries
// later.
func (f *Fetcher) Step(ctx context.Context) error {
	if f.source == nil || !f.Peers() {
		return nil
	}
	defer f.store.Repaired() // a merge or a split may have waited

	var errs []error
	var failed []failedFetch
	for _, missing := range f.store.Log().Missing() {
		if missing.Remote && f.HasBucket {
			continue
		}
		err := f.fetch(ctx, missing.ID)
		errs = append(errs, err)
		switch noCopy := errors.Is(err, fs.ErrNotExist); {
		case noCopy && missing.Remote: // no checkpoint would replace the object
			f.setLost(missing.ID, true)
		case !missing.Remote && (noCopy || errors.Is(err, errNotSent)):
			failed = append(failed, failedFetch{id: missing.ID, noCopy: noCopy})
		}
	}

	if id := f.input.Load(); id != 0 {
		if err := f.fetch(ctx, id); err != nil {
			errs = append(errs, err)
		} else {
			f.input.CompareAndSwap(id, 0)
		}
	}

	errs = append(errs, f.rebase(ctx, failed))
	if f.store.Log().Complete() {
		f.Urgent.Store(false)
	}

	for _, id := range f.suspects() {
		if !f.confirmed(id) { // the error was transient or is repaired
			f.markRepaired(id)
			continue
		}
		err := f.fetch(ctx, id)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			f.markRepaired(id)
			continue
		}
		errs = append(errs, err)
	}

	return errors.Join(errs...)
}

func (f *Fetcher) suspects() (ids []uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for id := range f.corrupt {
		ids = append(ids, id)
	}
	return ids
}

// confirmed reports whether a segment is really corrupt. It reads the file only once.
func (f *Fetcher) confirmed(id uint64) bool {
	f.mu.Lock()
	known := f.corrupt[id]
	f.mu.Unlock()
	if known {
		return true
	}
	if f.store.Log().Check(id) == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.corrupt[id] = true
	return true
}

func (f *Fetcher) markRepaired(id uint64) {
	f.mu.Lock()
	delete(f.corrupt, id)
	f.mu.Unlock()
}

// Fetch replaces a segment by the copy of a peer now, because the object store has no intact one. The
// error matches fs.ErrNotExist if no peer has one either.
func (f *Fetcher) Fetch(ctx context.Context, id uint64) error {
	if f.source == nil || !f.Peers() {
		return fs.ErrNotExist
	}

	err := f.fetch(ctx, id)
	if errors.Is(err, fs.ErrNotExist) {
		f.setLost(id, true)
	}
	return err
}

// NeedInput schedules the fetch of an evicted segment that a compaction cannot read from the object
// store. It replaces the previous request; 0 only cancels that.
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
		if err = fetch.Finish(); errors.Is(err, log.ErrCorrupt) && f.recordBadCopy(id) {
			return fmt.Errorf("store: pull segment %s: %w: %w", log.SegmentName(id), fs.ErrNotExist, err)
		}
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

	f.mu.Lock()
	delete(f.unavailable, id)
	delete(f.lost, id)
	delete(f.badCopies, id)
	f.mu.Unlock()

	f.metrics.Pulled.Add(1)
	f.Logger.Info().Uint32("data_group", f.Group).Str("segment", log.SegmentName(id)).Int64("bytes", fetch.Size()).Msg("fetched a segment from another replica")
	return nil
}

// recordBadCopy counts a corrupt download and reports whether the limit is reached.
func (f *Fetcher) recordBadCopy(id uint64) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.badCopies[id]++
	if f.badCopies[id] < maxBadCopies {
		return false
	}
	f.badCopies[id] = 0
	f.unavailable[id] = struct{}{}
	return true
}

// errNotSent distinguishes a request that no peer has accepted from an interrupted transfer.
var errNotSent = errors.New("no peer sends it")

// receive streams a segment from a peer into fetch.
func (f *Fetcher) receive(ctx context.Context, id uint64, fetch *log.Fetch) error {
	r, err := f.source.Segment(ctx, f.Group, id, fetch.Offset())
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			f.mu.Lock()
			f.unavailable[id] = struct{}{}
			f.mu.Unlock()
		}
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

// Recoverable reports whether a missing segment may still be fetched, or be replaced through a peer's
// checkpoint. It also calls Prioritize.
func (f *Fetcher) Recoverable() bool {
	if f.source == nil {
		return false
	}
	f.Prioritize()
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.ContainsFunc(f.store.Log().Missing(), func(s log.MissingSegment) bool { return !f.lost[s.ID] })
}

// Prioritize lifts the rate limit because a reader waits for a missing segment.
func (f *Fetcher) Prioritize() {
	if f != nil && !f.Urgent.Swap(true) {
		f.Notify()
	}
}

// corruptSegment returns the number of the segment that an error names.
func corruptSegment(cause error) (id uint64, ok bool) {
	e, ok := errors.AsType[*log.CorruptionError](cause)
	if !ok {
		return 0, false
	}
	return log.SegmentID(path.Base(e.File))
}

// Lost reports whether peers were asked for the corrupt segment and none has it.
func (f *Fetcher) Lost(cause error) bool {
	id, ok := corruptSegment(cause)
	if !ok || f == nil {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	_, lost := f.unavailable[id]
	return lost
}

// Repair schedules a fetch of the segment named in cause. It returns false if there are
// no peers or none has the segment.
func (f *Fetcher) Repair(cause error) bool {
	id, ok := corruptSegment(cause)
	return ok && f.RepairSegment(id, cause)
}

// RepairSegment is Repair for a known segment ID.
func (f *Fetcher) RepairSegment(id uint64, cause error) bool {
	if f == nil || f.source == nil || !f.Peers() {
		return false
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if _, known := f.corrupt[id]; known {
		return true
	}
	if _, lost := f.unavailable[id]; lost {
		return false
	}

	f.corrupt[id] = false
	f.Logger.Error().Err(cause).Uint32("data_group", f.Group).Msg("segment file is corrupt; fetching it from another replica; check the disk")
	f.Notify()
	return true
}

// Source fetches segment files from other replicas.
type Source interface {
	// Segment streams a segment file from offset from. Implementations should rotate among
	// peers, because a copy may be corrupt. The error may match fs.ErrNotExist only if
	// every peer has answered with that error. The ID may be a CheckpointID.
	Segment(ctx context.Context, group uint32, id uint64, from int64) (io.ReadCloser, error)
}
