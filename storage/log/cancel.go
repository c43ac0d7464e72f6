package log

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/storage/vfs"
)

// Replicas must agree on whether a merge or compaction step has happened. A replica that cannot write a step's segment
// abandons the step: it durably promises never to write that segment. Once all voters have abandoned the step, the step
// is cancelled on all replicas.

// abandonedSuffix ends the name of the empty file that marks a step as abandoned.
const abandonedSuffix = ".abandoned"

// Abandon durably records that this replica will not write the plan, also after a restart.
func (p *Plan) Abandon() error {
	if p.Abandoned() {
		return nil
	}

	name := path.Join(p.log.dir, fmt.Sprintf("%016x%s", p.index, abandonedSuffix))
	if err := vfs.ReplaceFile(p.log.fs, name, nil); err != nil {
		return fmt.Errorf("log: abandon merge %d: %w", p.index, err)
	}
	p.abandoned = true
	return nil
}

// Abandoned reports whether Abandon has been called for the plan's index, in this process or an earlier one.
func (p *Plan) Abandoned() bool { return p.abandoned || slices.Contains(p.log.abandoned, p.index) }

// readAbandoned finds the marker files of Abandon among the directory's entries. It removes the markers up to oldest,
// the index of the oldest checkpoint, because those steps are never replayed.
func (l *Log) readAbandoned(names []string, oldest uint64) error {
	for _, name := range names {
		stem, marks := strings.CutSuffix(name, abandonedSuffix)
		index, ok := SegmentID(stem + suffix)
		switch {
		case !marks || !ok:
		case index > oldest:
			l.abandoned = append(l.abandoned, index)
		default:
			if err := l.fs.Remove(path.Join(l.dir, name)); err != nil {
				return fmt.Errorf("remove the mark of a past merge: %w", err)
			}
		}
	}
	return nil
}

// Cancel prevents the installation of the merge or compaction step at a log index. The caller of Write must then pass
// its plan to AbortMerge.
//
// Cancel returns false if it may be too late: this log has installed the step, or was opened from the manifest of a log
// that had installed it. Steps are not cancelled in order, and the log remembers only the latest step that it has
// aborted, so Cancel also returns false for earlier aborted steps. Writer only.
func (l *Log) Cancel(index uint64) bool {
	for _, p := range l.plans {
		if p.index == index && p.merge {
			p.cancelled.Store(true)
			return true
		}
	}
	return l.aborted == index
}

// Cancelled reports whether Cancel has been called for the plan. It is safe for concurrent use.
func (p *Plan) Cancelled() bool { return p.cancelled.Load() }
