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
	input    atomic.Uint64 // see NeedInput

	mu          sync.Mutex
	install     func(io.Reader) error // installs a peer's checkpoint; nil until set
	corrupt     map[uint64]bool       // segments to replace; true once verified as corrupt
	unavailable map[uint64]struct{}   // segments that no peer has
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
		Wake: make(chan struct{}, 1), corrupt: make(map[uint64]bool), unavailable: make(map[uint64]struct{}), badCopies: make(map[uint64]int)}
}

// Notify signals Wake without blocking.
func (p *Fetcher) Notify() {
	select {
	case p.Wake <- struct{}{}:
	default:
	}
}

// Step fetches all missing and corrupt segments. After an error the caller retries
// later.
func (p *Fetcher) Step(ctx context.Context) error {
	if p.source == nil || !p.Peers() {
		return nil
	}
	defer p.store.Repaired() // a merge may have waited
	var errs []error
	for _, missing := range p.store.Log().Missing() {
		if missing.Remote && p.HasBucket {
			continue
		}
		if err := p.fetch(ctx, missing.ID); err != nil {
			errs = append(errs, err)
		}
	}
	if id := p.input.Load(); id != 0 {
		if err := p.fetch(ctx, id); err != nil {
			errs = append(errs, err)
		} else {
			p.input.CompareAndSwap(id, 0)
		}
	}
	if p.stuck() {
		errs = append(errs, p.rebase(ctx))
	}
	if p.store.Log().Complete() {
		p.Urgent.Store(false)
	}
	for _, id := range p.suspects() {
		if !p.confirmed(id) { // the error was transient or is repaired
			p.markRepaired(id)
			continue
		}
		err := p.fetch(ctx, id)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			p.markRepaired(id)
			continue
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (p *Fetcher) suspects() (ids []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.corrupt {
		ids = append(ids, id)
	}
	return ids
}

// confirmed reports whether a segment is really corrupt. It reads the file only once.
func (p *Fetcher) confirmed(id uint64) bool {
	p.mu.Lock()
	known := p.corrupt[id]
	p.mu.Unlock()
	if known {
		return true
	}
	if p.store.Log().Check(id) == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.corrupt[id] = true
	return true
}

func (p *Fetcher) markRepaired(id uint64) {
	p.mu.Lock()
	delete(p.corrupt, id)
	p.mu.Unlock()
}

// Fetch replaces a segment by the copy of a peer now. The error matches fs.ErrNotExist if no peer has one.
func (p *Fetcher) Fetch(ctx context.Context, id uint64) error {
	if p.source == nil || !p.Peers() {
		return fs.ErrNotExist
	}
	return p.fetch(ctx, id)
}

// NeedInput schedules the fetch of an evicted segment that a compaction cannot read from the object
// store. It replaces the previous request; 0 only cancels that.
func (p *Fetcher) NeedInput(id uint64) {
	if p.input.Swap(id) != id && id != 0 {
		p.Notify()
	}
}

// Exclusively calls download while the Fetcher downloads nothing, because both may write the same file.
func (p *Fetcher) Exclusively(download func() error) error {
	p.fetching.Lock()
	defer p.fetching.Unlock()
	return download()
}

// fetch downloads one segment and adds it to the log.
func (p *Fetcher) fetch(ctx context.Context, id uint64) error {
	p.fetching.Lock()
	defer p.fetching.Unlock()
	records := p.store.Log()
	f, err := records.Fetch(id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the segment is no longer needed
	}
	if err == nil && f.Offset() < f.Size() {
		if err = p.receive(ctx, id, f); err != nil {
			err = errors.Join(err, f.Stop())
		}
	}
	if err == nil {
		if err = f.Finish(); errors.Is(err, log.ErrCorrupt) && p.recordBadCopy(id) {
			return fmt.Errorf("store: pull segment %s: %w: %w", log.SegmentName(id), fs.ErrNotExist, err)
		}
	}
	if err != nil {
		return fmt.Errorf("store: pull segment %s: %w", log.SegmentName(id), err)
	}
	err = p.store.Adopt(records, id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("store: pull segment %s: %w", log.SegmentName(id), err)
	}
	p.mu.Lock()
	delete(p.unavailable, id)
	delete(p.badCopies, id)
	p.mu.Unlock()
	p.metrics.Pulled.Add(1)
	p.Logger.Info().Uint32("data_group", p.Group).Str("segment", log.SegmentName(id)).Int64("bytes", f.Size()).Msg("fetched a segment from another replica")
	return nil
}

// recordBadCopy counts a corrupt download and reports whether the limit is reached.
func (p *Fetcher) recordBadCopy(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.badCopies[id]++
	if p.badCopies[id] < maxBadCopies {
		return false
	}
	p.badCopies[id] = 0
	p.unavailable[id] = struct{}{}
	return true
}

// receive streams a segment from a peer into f.
func (p *Fetcher) receive(ctx context.Context, id uint64, f *log.Fetch) error {
	r, err := p.source.Segment(ctx, p.Group, id, f.Offset())
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			p.mu.Lock()
			p.unavailable[id] = struct{}{}
			p.mu.Unlock()
		}
		return err
	}
	buf := make([]byte, pullChunk)
	for f.Offset() < f.Size() {
		n, err := r.Read(buf[:min(int64(len(buf)), f.Size()-f.Offset())])
		if n > 0 {
			p.metrics.PulledBytes.Add(uint64(n))
			if _, err := f.Write(buf[:n]); err != nil {
				return errors.Join(err, r.Close())
			}
		}
		if errors.Is(err, io.EOF) && f.Offset() < f.Size() {
			err = io.ErrUnexpectedEOF
		}
		if err == nil {
			err = p.pace(n)
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return errors.Join(fmt.Errorf("at %d of %d: %w", f.Offset(), f.Size(), err), r.Close())
		}
	}
	return r.Close()
}

func (p *Fetcher) pace(n int) error {
	if p.Pause == nil || p.Urgent.Load() || n == 0 {
		return nil
	}
	rate := int64(pullIdle)
	if p.IsLeader() {
		rate = leaderFetchRate
	}
	if !p.Pause(time.Duration(int64(n) * int64(time.Second) / rate)) {
		return context.Canceled
	}
	return nil
}

// Recoverable reports whether a missing segment may still be fetched.
func (p *Fetcher) Recoverable() bool {
	if p.source == nil {
		return false
	}
	p.Prioritize()
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.store.Log().Missing(), func(s log.MissingSegment) bool {
		_, lost := p.unavailable[s.ID]
		return !lost
	})
}

// Prioritize lifts the rate limit because a reader waits for a missing segment.
func (p *Fetcher) Prioritize() {
	if p != nil && !p.Urgent.Swap(true) {
		p.Notify()
	}
}

// corruptSegment returns the number of the segment that an error names.
func corruptSegment(cause error) (id uint64, ok bool) {
	d, ok := errors.AsType[*log.CorruptionError](cause)
	if !ok {
		return 0, false
	}
	return log.SegmentID(path.Base(d.File))
}

// Lost reports whether peers were asked for the corrupt segment and none has it.
func (p *Fetcher) Lost(cause error) bool {
	id, ok := corruptSegment(cause)
	if !ok || p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_, lost := p.unavailable[id]
	return lost
}

// Repair schedules a fetch of the segment named in cause. It returns false if there are
// no peers or none has the segment.
func (p *Fetcher) Repair(cause error) bool {
	id, ok := corruptSegment(cause)
	return ok && p.RepairSegment(id, cause)
}

// RepairSegment is Repair for a known segment ID.
func (p *Fetcher) RepairSegment(id uint64, cause error) bool {
	if p == nil || p.source == nil || !p.Peers() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.corrupt[id]; known {
		return true
	}
	if _, lost := p.unavailable[id]; lost {
		return false
	}
	p.corrupt[id] = false
	p.Logger.Error().Err(cause).Uint32("data_group", p.Group).Msg("segment file is corrupt; fetching it from another replica; check the disk")
	p.Notify()
	return true
}

// Source fetches segment files from other replicas.
type Source interface {
	// Segment streams a segment file from offset from. Implementations should rotate among
	// peers, because a copy may be corrupt. fs.ErrNotExist means that peers were reached
	// and none has it. CheckpointID selects a peer's newest checkpoint.
	Segment(ctx context.Context, group uint32, id uint64, from int64) (io.ReadCloser, error)
}

// CheckpointID is the reserved segment ID that selects the newest checkpoint with its KV
// files.
const CheckpointID = 0

// If peers have compacted or deleted a missing segment, a replica cannot complete its
// current checkpoint. It installs a peer's newest checkpoint instead and continues from
// there.

// stuck reports whether a missing segment is unavailable and this node may install
// another checkpoint.
func (p *Fetcher) stuck() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.install == nil || p.IsLeader() {
		return false
	}
	return p.needsCheckpoint()
}

// NeedsCheckpoint reports whether only a peer's checkpoint can complete this replica. A
// leader cannot install one, and must first transfer its leadership.
func (p *Fetcher) NeedsCheckpoint() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.needsCheckpoint()
}

func (p *Fetcher) needsCheckpoint() bool {
	for _, missing := range p.store.Log().Missing() {
		if _, lost := p.unavailable[missing.ID]; lost && !missing.Remote {
			return true
		}
	}
	return p.behind.Load()
}

// Rebase schedules the installation of a peer's checkpoint.
func (p *Fetcher) Rebase() {
	p.behind.Store(true)
	p.Notify()
}

func (p *Fetcher) SetInstall(fn func(io.Reader) error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.install = fn
}

// rebase gets the newest checkpoint of another replica.
func (p *Fetcher) rebase(ctx context.Context) error {
	r, err := p.source.Segment(ctx, p.Group, CheckpointID, 0)
	if err != nil {
		return fmt.Errorf("repair: fetch a peer's checkpoint: %w", err)
	}
	if err := errors.Join(p.install(r), r.Close()); err != nil {
		return fmt.Errorf("repair: install a peer's checkpoint: %w", err)
	}
	p.mu.Lock()
	clear(p.unavailable)
	p.mu.Unlock()
	p.behind.Store(false)
	p.metrics.Rebased.Add(1)
	p.Logger.Info().Uint32("data_group", p.Group).Msg("installed a peer's checkpoint because no peer has the missing segments")
	return nil
}
