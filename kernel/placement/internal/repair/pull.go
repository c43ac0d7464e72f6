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

	slog "github.com/trivium-mq/trivium/storage/log"
)

// How fast segments are pulled, in bytes a second: a node that serves has better
// things to do, unless somebody waits for them.
const (
	pullServing = 32 << 20
	pullIdle    = 128 << 20
	pullChunk   = 256 << 10
)

// puller brings segments from other replicas: those that are missing since this one
// got a checkpoint, and those whose files are damaged. It is stepped in the
// background; what has come of a segment stays when it is broken off.
type Fetcher struct {
	Group   uint32
	source  Source // nil: nothing can be pulled
	store   SegmentStore
	metrics *Metrics
	Logger  zerolog.Logger
	Peers   func() bool // there are other replicas
	Serving func() bool
	Pause   func(time.Duration) bool // false: the group stops; nil: nothing waits
	Wake    chan struct{}            // capacity 1
	Urgent  atomic.Bool              // somebody waits for what is missing

	mu      sync.Mutex
	install func(io.Reader) error // takes a checkpoint that another replica sends; nil: not yet
	damaged map[uint64]bool       // have a file that is to be exchanged; true: it was looked at
	nowhere map[uint64]struct{}   // no other replica has them
	wrong   map[uint64]int        // how often what came was not the segment
}

// pullWrong is how often something else than a segment comes before nobody is taken
// to have it: from each of several replicas twice.
const pullWrong = 6

// SegmentStore is the local replica that a Fetcher repairs.
type SegmentStore interface {
	// Log returns the current log. Installing a checkpoint replaces it.
	Log() *slog.Log
	// Adopt adds a fetched segment to l, unless l has been replaced.
	Adopt(l *slog.Log, id uint64) error
	// Repaired is called after each round of fetches.
	Repaired()
}

// Metrics counts repairs.
type Metrics struct {
	Pulled      atomic.Uint64 // segments fetched
	PulledBytes atomic.Uint64
	Rebased     atomic.Uint64 // checkpoints installed because no peer had a missing segment
}

// NewFetcher returns a fetcher for a data group. Set Peers and Serving before use.
func NewFetcher(group uint32, source Source, store SegmentStore, metrics *Metrics, logger zerolog.Logger) *Fetcher {
	return &Fetcher{Group: group, source: source, store: store, metrics: metrics, Logger: logger,
		Wake: make(chan struct{}, 1), damaged: make(map[uint64]bool), nowhere: make(map[uint64]struct{}), wrong: make(map[uint64]int)}
}

// Notify signals Wake without blocking.
func (p *Fetcher) Notify() {
	select {
	case p.Wake <- struct{}{}:
	default:
	}
}

// step pulls all that there is to pull. After an error it is to be called again, a
// while later.
func (p *Fetcher) Step(ctx context.Context) error {
	if p.source == nil || !p.Peers() {
		return nil
	}
	defer p.store.Repaired() // a merge may have waited
	var errs []error
	for _, missing := range p.store.Log().Missing() {
		if err := p.pull(ctx, missing.ID); err != nil {
			errs = append(errs, err)
		}
	}
	if p.stuck() {
		errs = append(errs, p.rebase(ctx))
	}
	if p.store.Log().Whole() {
		p.Urgent.Store(false)
	}
	for _, id := range p.suspects() {
		if !p.confirmed(id) { // it has passed, or was mended
			p.mended(id)
			continue
		}
		err := p.pull(ctx, id)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			p.mended(id)
			continue
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (p *Fetcher) suspects() (ids []uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for id := range p.damaged {
		ids = append(ids, id)
	}
	return ids
}

// confirmed says whether a segment is damaged indeed. It reads it, once.
func (p *Fetcher) confirmed(id uint64) bool {
	p.mu.Lock()
	known := p.damaged[id]
	p.mu.Unlock()
	if known {
		return true
	}
	if p.store.Log().Check(id) == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.damaged[id] = true
	return true
}

func (p *Fetcher) mended(id uint64) {
	p.mu.Lock()
	delete(p.damaged, id)
	p.mu.Unlock()
}

// pull fetches one segment and takes it in.
func (p *Fetcher) pull(ctx context.Context, id uint64) error {
	log := p.store.Log()
	f, err := log.Fetch(id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // nobody needs it any more
	}
	if err == nil && f.Offset() < f.Size() {
		if err = p.receive(ctx, id, f); err != nil {
			err = errors.Join(err, f.Stop())
		}
	}
	if err == nil {
		if err = f.Finish(); errors.Is(err, slog.ErrDamaged) && p.fooled(id) {
			return fmt.Errorf("placement: pull segment %s: %w: %w", slog.SegmentName(id), fs.ErrNotExist, err)
		}
	}
	if err != nil {
		return fmt.Errorf("placement: pull segment %s: %w", slog.SegmentName(id), err)
	}
	err = p.store.Adopt(log, id)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("placement: pull segment %s: %w", slog.SegmentName(id), err)
	}
	p.mu.Lock()
	delete(p.nowhere, id)
	delete(p.wrong, id)
	p.mu.Unlock()
	p.metrics.Pulled.Add(1)
	p.Logger.Info().Uint32("placement", p.Group).Str("segment", slog.SegmentName(id)).Int64("bytes", f.Size()).Msg("a segment has come from another replica")
	return nil
}

// fooled notes that what has come is not the segment. It returns true when that has
// happened too often.
func (p *Fetcher) fooled(id uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.wrong[id]++; p.wrong[id] < pullWrong {
		return false
	}
	p.wrong[id] = 0
	p.nowhere[id] = struct{}{}
	return true
}

// receive adds to a fetch what another replica sends.
func (p *Fetcher) receive(ctx context.Context, id uint64, f *slog.Fetch) error {
	r, err := p.source.Segment(ctx, p.Group, id, f.Offset())
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			p.mu.Lock()
			p.nowhere[id] = struct{}{}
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
	if p.Serving() {
		rate = pullServing
	}
	if !p.Pause(time.Duration(int64(n) * int64(time.Second) / rate)) {
		return context.Canceled
	}
	return nil
}

// coming says whether what is missing may still come.
func (p *Fetcher) Recoverable() bool {
	if p.source == nil {
		return false
	}
	p.Prioritize()
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.store.Log().Missing(), func(s slog.MissingSegment) bool {
		_, lost := p.nowhere[s.ID]
		return !lost
	})
}

// hurry is called when somebody waits for what is missing.
func (p *Fetcher) Prioritize() {
	if p != nil && !p.Urgent.Swap(true) {
		p.Notify()
	}
}

// damagedSegment returns the number of the segment that an error names.
func damagedSegment(cause error) (id uint64, ok bool) {
	d, ok := errors.AsType[*slog.Damage](cause)
	if !ok {
		return 0, false
	}
	return slog.SegmentID(path.Base(d.File))
}

// lost says whether other replicas were asked for what is damaged here, and have it
// not.
func (p *Fetcher) Lost(cause error) bool {
	id, ok := damagedSegment(cause)
	if !ok || p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_, lost := p.nowhere[id]
	return lost
}

// mend has a damaged segment fetched anew. It returns false if nobody can have it: if
// there are no other replicas, or if none of them has it.
func (p *Fetcher) Repair(cause error) bool {
	id, ok := damagedSegment(cause)
	return ok && p.RepairSegment(id, cause)
}

// mendSegment is mend for a segment whose damage is known by other means.
func (p *Fetcher) RepairSegment(id uint64, cause error) bool {
	if p == nil || p.source == nil || !p.Peers() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, known := p.damaged[id]; known {
		return true
	}
	if _, lost := p.nowhere[id]; lost {
		return false
	}
	p.damaged[id] = false
	p.Logger.Error().Err(cause).Uint32("placement", p.Group).Msg("a segment file is damaged: it is fetched from another replica; see to the disk")
	p.Notify()
	return true
}

// Source fetches segment files from other replicas.
type Source interface {
	// Segment opens the bytes of a segment file of a group, from the offset from
	// to its end, on any other replica that has it, preferably another one at each
	// call: what one sends may be damaged. An error that matches fs.ErrNotExist says
	// that replicas were reached, and that none of them has the segment. The number
	// CheckpointID stands for the newest checkpoint of a replica.
	Segment(ctx context.Context, group uint32, id uint64, from int64) (io.ReadCloser, error)
}

// CheckpointID is the number under which OpenSegment gives the newest checkpoint, with
// all that belongs to it but the segments. No segment has it.
const CheckpointID = 0
