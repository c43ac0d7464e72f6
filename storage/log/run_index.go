package log

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/storage/segment"
)

// A run is the batches of one partition in one segment. The partitions keep the runs of the newest segments
// in memory. Once there are enough such runs, IndexRuns writes them to an index file, and the partitions keep
// only spans, which are totals of several runs (span.go). The segments that an index file covers are its members.
// A member is live while it has runs that have not been trimmed or dropped, and dead afterwards.
//
// A new index file also absorbs the existing index files that are not much larger, up to maxMembers segments,
// so each run is rewritten only a few times. Open reads only the directory in each index file, and
// opens only the segments that no index file covers.
const (
	// An index file is due for indexSegments segments, or for a few that have indexRuns runs together.
	indexSegments    = 32
	indexRuns        = 16 << 10
	minIndexSegments = 4
	// A new index file absorbs an existing one that has at most indexGrowth times as many live members.
	indexGrowth = 4
)

// runIndexes is a log's state about its index files.
type runIndexes struct {
	segmentsDue int           // indexSegments, except in tests
	due         derived[bool] // whether an index file must be written or replaced

	// busy is held while the files or the spans are changed. It is acquired before all other locks.
	busy    sync.Mutex
	retired []*runIndex // files that are no longer in use, except by spans in dead
	closed  bool

	mu    sync.Mutex // acquired last
	files []*runIndex
	dead  []run               // spans that have left their partitions and still count for their segments
	cut   map[*Partition]bool // partitions whose first span has runs below Start
	// rewriting is the merge or compaction step whose runs must stay out of spans until it is installed.
	rewriting *Plan
}

func (x *runIndexes) addDead(r run) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.dead = append(x.dead, r)
}

func (x *runIndexes) addCut(p *Partition) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.cut == nil {
		x.cut = make(map[*Partition]bool)
	}
	x.cut[p] = true
}

func (x *runIndexes) list() []*runIndex {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.files
}

// endRewrite lets the runs of a plan that is installed or aborted go into spans again.
func (x *runIndexes) endRewrite(p *Plan) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.rewriting == p {
		x.rewriting = nil
	}
}

// IndexDue reports whether ReleaseTrimmed or IndexRuns has work to do. It does no I/O.
func (l *Log) IndexDue() bool {
	l.indexes.mu.Lock()
	trimmed := len(l.indexes.dead) > 0 || len(l.indexes.cut) > 0
	rewriting := l.indexes.rewriting != nil
	l.indexes.mu.Unlock()

	if trimmed || rewriting {
		return trimmed
	}
	l.mu.RLock()
	defer l.mu.RUnlock()

	return l.indexes.due.get(l, func() bool {
		segments, replaced := l.chooseIndexAmong(l.indexes.list())
		return len(segments) > 0 || len(replaced) > 0
	})
}

// ReleaseTrimmed reads from the index files which runs were trimmed or dropped. Until then, those runs count
// in Segments and Partition.Bytes, and keep their segments in new manifests. It may run in any
// goroutine, and may be repeated after an error.
func (l *Log) ReleaseTrimmed() error {
	l.indexes.busy.Lock()
	defer l.indexes.busy.Unlock()
	return l.releaseTrimmed()
}

// releaseTrimmed implements ReleaseTrimmed. The caller holds runIndexes.busy.
func (l *Log) releaseTrimmed() (failure error) {
	x := &l.indexes
	if x.closed {
		return nil
	}

	x.mu.Lock()
	cut := x.cut
	x.cut = nil
	x.mu.Unlock()

	for p := range cut {
		if err := p.releaseFirstSpan(); segment.Transient(err) { // after other errors, the span counts until it is dead
			x.addCut(p)
			failure = err
		}
	}

	x.mu.Lock()
	dead := x.dead
	x.dead = nil
	x.mu.Unlock()

	for i := range dead {
		if err := l.releaseSpan(&dead[i]); err != nil {
			x.addDead(dead[i])
			failure = err
		}
	}
	if failure != nil {
		return fmt.Errorf("log: release trimmed runs: %w", failure)
	}
	return nil
}

// IndexRuns moves the runs of older segments from memory to an index file, if that is due. It also
// rewrites damaged index files and removes those of deleted segments. It may run in any goroutine. After
// an error the log works as before.
func (l *Log) IndexRuns() error {
	l.indexes.busy.Lock()
	defer l.indexes.busy.Unlock()

	for !l.indexes.closed {
		segments, replaced := l.chooseIndex()
		if len(segments) == 0 && len(replaced) == 0 {
			break
		}
		if err := l.reindex(segments, replaced); err != nil {
			return fmt.Errorf("log: index the runs in %s: %w", l.dir, err)
		}
	}
	return nil
}

// indexUse is the state of an index file's members.
type indexUse struct {
	file       *runIndex
	live       int  // the number of live members
	present    bool // some members have not been removed
	holes      bool // a dead member follows a live member, which divides the spans
	unreadable bool // the run table of a live member cannot be read
}

// use examines the members of a file. The caller holds Log.mu.
func (x *runIndex) use() indexUse {
	use := indexUse{file: x}
	for _, s := range x.segments {
		use.present = use.present || (s != nil && !s.removed)
		if s == nil || s.runs.Load() == 0 {
			use.holes = use.holes || use.live > 0
			continue
		}
		use.live++
		use.unreadable = use.unreadable || s.unreadable.Load()
	}
	return use
}

// chooseIndex returns the segments that need new index files, in the order of the log, and the files
// that are then no longer needed.
func (l *Log) chooseIndex() (segments []*segmentFile, replaced []*runIndex) {
	l.indexes.mu.Lock()
	files, rewriting := l.indexes.files, l.indexes.rewriting != nil
	l.indexes.mu.Unlock()

	if rewriting {
		return nil, nil
	}
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.chooseIndexAmong(files)
}

// chooseIndexAmong implements chooseIndex for the existing index files. The caller holds mu.
func (l *Log) chooseIndexAmong(files []*runIndex) (segments []*segmentFile, replaced []*runIndex) {
	chosen := l.unindexed()
	mayCloseHoles := len(chosen) > 0 // at most one file is rewritten only for its holes, because a flush waits for the rewrite
	uses := make([]indexUse, len(files))
	for i, x := range files {
		uses[i] = x.use()
	}
	slices.SortStableFunc(uses, func(a, b indexUse) int { return cmp.Compare(a.live, b.live) })

	// From the smallest file up, replace those that fit into the new file, are damaged, have holes, or have no members left.
	// A file with an unreadable member stays, because the run table of that member could not be copied.
	size := len(chosen)
	for _, use := range uses {
		fits := use.live > 0 && use.live <= indexGrowth*size && use.live+size <= maxMembers
		worn := use.file.damaged.Load() || (mayCloseHoles && use.holes)
		if use.present && (use.unreadable || (!fits && !worn)) {
			continue
		}

		if use.holes && !fits {
			mayCloseHoles = false
		}
		replaced = append(replaced, use.file)
		size += use.live
		for _, s := range use.file.segments {
			if s != nil && s.runs.Load() > 0 {
				chosen[s] = true
			}
		}
	}

	for i := 0; i < len(l.segments) && len(segments) < len(chosen); i++ {
		if chosen[l.segments[i]] {
			segments = append(segments, l.segments[i])
		}
	}
	return segments, replaced
}

// unindexed returns the oldest live segments that are in no index file, or none if there are too few
// for a file. The caller holds mu.
func (l *Log) unindexed() map[*segmentFile]bool {
	found := make(map[*segmentFile]bool)
	runs := 0
	for _, s := range l.segments {
		n := int(s.runs.Load())
		if n == 0 || s.indexed.Load() || s.unreadable.Load() || l.missing[s.meta.ID] != nil {
			continue
		}
		found[s] = true
		runs += n
		if len(found) == maxMembers {
			break
		}
	}

	if len(found) < l.indexes.segmentsDue && (len(found) < minIndexSegments || runs < indexRuns) {
		clear(found)
	}
	return found
}

// reindex writes the index files of segments, and switches the partitions to them from memory and from
// the replaced files. The caller holds runIndexes.busy.
func (l *Log) reindex(segments []*segmentFile, replaced []*runIndex) error {
	defer l.changes.Add(1)

	change := indexChange{
		places:   make(map[*segmentFile]memberPlace, len(segments)),
		spans:    make(map[uint64][]run),
		replaced: replaced,
	}
	for members := range slices.Chunk(segments, maxMembers) {
		x, spans, err := l.writeIndex(members)
		if err != nil {
			l.indexes.retired = append(l.indexes.retired, change.files...)
			return errors.Join(l.noteUnreadable(err, replaced), l.removeRetired())
		}
		change.add(x, spans)
	}

	x := &l.indexes
	x.mu.Lock()
	x.files = slices.Concat(x.files, change.files)
	x.mu.Unlock()

	for id := range change.spans {
		p := l.Partition(id)
		if p == nil {
			continue
		}
		if err := p.regroup(func(runs []run) ([]run, error) { return change.apply(id, runs) }); err != nil {
			for _, file := range slices.Concat(change.files, replaced) { // spans refer to both, so the next attempt replaces both
				file.damaged.Store(true)
			}
			return err
		}
	}
	for _, s := range segments {
		s.indexed.Store(true)
	}

	x.mu.Lock()
	x.files = slices.DeleteFunc(slices.Clone(x.files), func(file *runIndex) bool { return slices.Contains(replaced, file) })
	x.mu.Unlock()
	x.retired = append(x.retired, replaced...)
	return l.removeRetired()
}

// noteUnreadable keeps a segment whose run table has caused err out of later index files, and returns
// err. It also deletes each damaged index file in files, so that the next Open examines the segments of that file.
func (l *Log) noteUnreadable(err error, files []*runIndex) error {
	table, ok := errors.AsType[unreadableTable](err)
	if !ok || segment.Transient(err) {
		return err
	}

	table.seg.unreadable.Store(true)
	_ = l.readError(table.seg, table.error) // starts the repair
	for _, file := range files {
		if file.damaged.Load() {
			_ = l.fs.Remove(file.file.name) // it may be gone
		}
	}
	return err
}

// removeRetired deletes the index files that are no longer in use. The caller holds runIndexes.busy.
func (l *Log) removeRetired() error {
	if err := l.releaseTrimmed(); err != nil { // releaseTrimmed may still read the retired files
		return err
	}

	var errs []error
	for _, file := range l.indexes.retired {
		errs = append(errs, file.file.Close())
		if slices.ContainsFunc(l.indexes.list(), func(other *runIndex) bool { return other.id == file.id }) {
			continue // a new index file has the same name
		}
		if err := l.fs.Remove(file.file.name); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	l.indexes.retired = nil
	return errors.Join(errs...)
}

// indexChange is the switch to some new index files.
type indexChange struct {
	files    []*runIndex
	places   map[*segmentFile]memberPlace
	spans    map[uint64][]run // of the new files, by partition
	replaced []*runIndex
}

// memberPlace is the place of a segment in indexChange.files.
type memberPlace struct{ file, member int }

func (c *indexChange) add(x *runIndex, spans []run) {
	for member, s := range x.segments {
		c.places[s] = memberPlace{len(c.files), member}
	}
	for _, r := range spans {
		c.spans[r.Partition] = append(c.spans[r.Partition], r)
	}
	c.files = append(c.files, x)
}

// apply returns the runs of a partition after the change: spans of the new files replace the runs and spans that
// those files cover. The new files may also list runs that the partition no longer has, and apply leaves those out.
func (c *indexChange) apply(partition uint64, runs []run) (next []run, err error) {
	held := make([]memberSet, len(c.files))
	for _, r := range runs {
		_, moves := c.places[r.seg]
		if r.span != nil {
			moves = slices.Contains(c.replaced, r.span.index)
		}
		if !moves {
			next = append(next, r)
			continue
		}

		for s := range r.segments() {
			place, ok := c.places[s]
			if !ok {
				return nil, fmt.Errorf("%s is in a span but has no live runs", SegmentName(s.meta.ID))
			}
			held[place.file].add(place.member)
		}
	}

	for _, r := range c.spans[partition] {
		if next, err = r.only(next, held[slices.Index(c.files, r.span.index)]); err != nil {
			return nil, err
		}
	}
	slices.SortFunc(next, compareRuns)
	return slices.Clone(next), nil // without spare capacity
}

func compareRuns(a, b run) int { return cmp.Compare(a.Base, b.Base) }

// separateSources takes the runs that the plan rewrites out of their spans, until it is installed or
// aborted.
func (p *Plan) separateSources() error {
	x := &p.log.indexes
	x.busy.Lock()
	defer x.busy.Unlock()

	x.mu.Lock()
	x.rewriting = p
	x.mu.Unlock()

	members := make(map[*runIndex]memberSet)
	for _, file := range x.list() {
		for member, s := range file.segments {
			if s != nil && slices.Contains(p.sources, s) {
				set := members[file]
				set.add(member)
				members[file] = set
			}
		}
	}

	for i := 0; i < len(p.parts) && len(members) > 0; i++ {
		if err := p.parts[i].p.separate(p.sources, members); err != nil {
			return err
		}
	}
	return nil
}

// openIndexes opens the index files among the directory's entries, gives their spans to the partitions, and attaches
// their member segments. It removes the index files that are damaged or have no usable member.
func (l *Log) openIndexes(names map[string]bool) error {
	for _, name := range indexFiles(names) {
		err := l.openIndex(name, names)
		if err == nil {
			continue
		}
		if segment.Transient(err) {
			return err
		}
		if err := l.fs.Remove(path.Join(l.dir, name)); err != nil {
			return fmt.Errorf("remove an unusable index file: %w", err)
		}
	}

	for _, p := range l.parts {
		slices.SortFunc(p.runs, compareRuns)
		p.runs = slices.Clone(p.runs) // without spare capacity
		p.trimRuns()
	}
	return nil
}

// indexFiles returns the sorted names of the complete and partial index files among names.
func indexFiles(names map[string]bool) (found []string) {
	for name := range names {
		if strings.HasSuffix(name, indexSuffix) || strings.HasSuffix(name, indexSuffix+".tmp") {
			found = append(found, name)
		}
	}
	slices.Sort(found)
	return found
}

// openIndex starts to use one index file. If it returns an error, it has changed nothing.
func (l *Log) openIndex(name string, names map[string]bool) (err error) {
	id, err := strconv.ParseUint(strings.TrimSuffix(name, indexSuffix), 16, 64)
	if err != nil {
		return err
	}
	name = path.Join(l.dir, name)
	size, err := l.fs.Size(name)
	if err != nil {
		return err
	}

	x := &runIndex{log: l, id: id, file: l.newLazyFile(name, size)}
	defer func() {
		if err != nil {
			_ = x.file.Close() // never fails
		}
	}()
	dir, err := x.readDirectory()
	if err != nil {
		return err
	}

	x.segments = make([]*segmentFile, len(dir.members))
	var usable memberIDs
	for i, m := range dir.members {
		s := l.byID[m.meta.ID]
		if s == nil || s.meta != m.meta || s.indexed.Load() || !m.isListed(names) || !l.hasItsSize(&m, names) {
			continue
		}
		x.segments[i] = s
		usable.add(i, s.meta.ID)
	}
	if usable.members.count() == 0 {
		return fs.ErrNotExist
	}

	live, dead, err := l.divideSpans(dir.spans, &usable)
	if err != nil {
		return err
	}

	for i := range usable.members.all() {
		l.attach(x.segments[i], &dir.members[i], !names[SegmentName(dir.members[i].meta.ID)])
	}
	for _, r := range live {
		p := l.parts[r.Partition]
		p.runs = append(p.runs, r)
		p.size.Add(r.Bytes)
	}
	l.indexes.dead = append(l.indexes.dead, dead...)
	l.indexes.files = append(l.indexes.files, x)
	return nil
}

// divideSpans returns the spans of the live and the dead runs in the usable members of an index file.
// It reads the page of a span only if the span is divided.
func (l *Log) divideSpans(spans []run, usable *memberIDs) (live, dead []run, err error) {
	live = make([]run, 0, len(spans))
	for _, r := range spans {
		var held memberSet
		if p := l.parts[r.Partition]; p != nil && r.End > p.Start() {
			held = usable.outside(l.superseded[r.Partition])
		}

		if gone := r.span.members.and(usable.members).without(held); gone.count() > 0 {
			dead = append(dead, run{Run: r.Run, span: &span{index: r.span.index, members: gone}})
		}
		if kept := r.span.members.and(held); kept != r.span.members && kept.count() > 0 {
			if _, err := r.span.index.page(&r); err != nil { // the run tables cannot be read yet
				return nil, nil, err
			}
		}
		if live, err = r.only(live, held); err != nil {
			return nil, nil, err
		}
	}
	return live, dead, nil
}

// isListed reports whether the directory's entries include the member's files, or else its summary.
func (m *member) isListed(names map[string]bool) bool {
	name := SegmentName(m.meta.ID)
	if !names[name] {
		return names[SummaryName(m.meta.ID)]
	}

	links := 0
	for link := range segment.MaxLinks {
		if names[segment.LinkName(name, link)] {
			links++
		}
	}
	return links >= len(m.info.links)
}

// hasItsSize reports whether the member's local file, if there is one, has the expected size. If not,
// Open examines the segment, and treats a truncated segment as missing.
func (l *Log) hasItsSize(m *member, names map[string]bool) bool {
	if !names[SegmentName(m.meta.ID)] {
		return true
	}
	size, err := l.fs.Size(l.path(m.meta.ID))
	return err == nil && segment.PlausibleSize(size, m.meta.Size, m.info.links)
}

// attach starts to use a segment as an index file describes it, without opening it.
func (l *Log) attach(s *segmentFile, m *member, evicted bool) {
	info := m.info
	if evicted {
		info.links = nil
		l.tiered.Store(true)
	}
	l.setFile(s, info, evicted)
	s.indexed.Store(true)
	s.runs.Store(int32(m.runs))
	s.live.Store(m.bytes)
	s.stored.Store(m.stored)
}

// closeIndexes waits for IndexRuns and closes the index files.
func (l *Log) closeIndexes() {
	x := &l.indexes
	x.busy.Lock()
	defer x.busy.Unlock()

	x.closed = true
	for _, file := range slices.Concat(x.list(), x.retired) {
		_ = file.file.Close() // never fails
	}
}
