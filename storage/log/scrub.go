package log

import (
	"errors"
	"fmt"
	"io/fs"

	"github.com/trivium-mq/trivium/storage/segment"
)

// CheckPaced is like Check but calls pace with the byte count after every few hundred
// KiB. An error from pace stops the check and is returned.
func (l *Log) CheckPaced(id uint64, pace func(bytes int) error) error {
	s, _ := l.wanted(id)
	file, _, err := segment.Open(l.fs, l.path(id))
	if err != nil {
		return fmt.Errorf("log: check: %w", l.openFailure(s, err))
	}

	err = file.VerifyPaced(pace)
	if err == nil && s != nil && (file.Checksum() != s.meta.Checksum || file.Size() != s.meta.Size) {
		err = fmt.Errorf("log: check %s: %w: content does not match the manifest", file.Name(), ErrCorrupt)
	}
	return errors.Join(err, file.Close())
}

// openFailure returns the error for a check that could not open the file of s, which may be nil. Like Open, it repairs
// a corrupt header or footer. It reports an absent file as corrupt, unless the log itself has removed or evicted the
// file.
func (l *Log) openFailure(s *segmentFile, cause error) error {
	if s == nil {
		return cause
	}
	l.mu.RLock()
	local := l.byID[s.meta.ID] == s && s.file() != nil && !s.evicted.Load()
	l.mu.RUnlock()

	switch {
	case !local:
	case errors.Is(cause, fs.ErrNotExist):
		return fmt.Errorf("%w: %w: %v", ErrCorrupt, ErrAbsent, cause) //nolint:errorlint // callers ignore fs.ErrNotExist
	case l.repairEnds(s.meta, cause):
		s.unreadable.Store(false)
		l.changes.Add(1)
		return fmt.Errorf("%w; repaired without data loss", cause)
	}
	return cause
}

// ErrAbsent is matched by the error of a Check that finds no file where the log has one. That error also
// matches ErrCorrupt, but not fs.ErrNotExist.
var ErrAbsent = errors.New("the file is absent")
