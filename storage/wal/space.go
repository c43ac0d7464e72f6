package wal

// A file takes its whole size on disk from its creation until its last entry is deleted. The current file and the
// precreated one can therefore take most of the space that is left on an almost full disk, while they hold almost nothing.
// On such a disk the log uses smaller files.

// Space says how much disk space is left for the log.
type Space int32

const (
	// SpaceAmple is the initial state. New files have Options.FileSize.
	SpaceAmple Space = iota
	// SpaceLow makes new files smaller.
	SpaceLow
	// SpaceScarce also ends a large file early, so that it can be removed, and replaces a large precreated file.
	SpaceScarce
)

// smallFileFraction is Options.FileSize divided by the size of a small file.
const smallFileFraction = 4

// SetSpace applies to the later writes of all groups. It does not block.
func (g *Group) SetSpace(s Space) { g.w.space.Store(int32(s)) }

// Space returns what SetSpace has last set for any group.
func (g *Group) Space() Space { return Space(g.w.space.Load()) }

// newFileSize returns the size of the next file in bytes.
func (w *WAL) newFileSize() int64 {
	if Space(w.space.Load()) == SpaceAmple {
		return w.opts.FileSize
	}
	return max(w.opts.FileSize/smallFileFraction, minFileSize)
}

// isTooLarge reports whether space is scarce and size exceeds that of a small file.
func (w *WAL) isTooLarge(size int64) bool {
	return Space(w.space.Load()) == SpaceScarce && size > w.newFileSize()
}
