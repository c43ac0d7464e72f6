// Package spill keeps the backlogs of non-durable subscribers on the node's scratch disk.
//
// Each backlog is a partition of an in-memory group, which moves records to files and frees them once they have been read.
// Nothing is synced or replicated, because a backlog ends with its subscriber's connection. The group is opened for the
// first backlog, so a node whose subscribers keep up has none.
package spill

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path"
	"sync"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

const (
	// defaultTotalBytes is the default of Config.TotalBytes.
	defaultTotalBytes = 1 << 30
	// memoryBytes is the most memory for records that are not in a file yet.
	memoryBytes = 16 << 20
	// diskMargin is how many bytes must stay free beyond the level at which history is deleted. It covers the records in
	// memory, and the merges of files.
	diskMargin = 4 * memoryBytes
	// diskCheckInterval is for how long a measurement of the free space is used.
	diskCheckInterval = 100 * time.Millisecond
)

// ErrFull means that a message would exceed a limit of Config, or that the disk is short of space. The errors that wrap it
// name the limit.
var ErrFull = errors.New("no room on disk")

var errLowDisk = fmt.Errorf("%w: the node is short of disk space", ErrFull)

// Config configures a Service.
type Config struct {
	// Store is the configuration of an in-memory group, with a directory that no other group uses. The Service takes only
	// its disk, cache, logger, clock and limits.
	Store store.Config
	// BacklogBytes limits one backlog; 0 means no limit. TotalBytes limits all backlogs together; 0 means 1 GiB.
	BacklogBytes, TotalBytes int64
}

// Service holds the backlogs of a node. It is safe for concurrent use.
type Service struct {
	cfg Config

	changing sync.Mutex     // held while the group is opened or closed, or a partition is created or dropped
	group    *store.Replica // nil before the first backlog
	revision uint64         // of the last change
	closed   bool

	mu        sync.Mutex
	used      int64     // bytes of all backlogs
	diskRoom  int64     // bytes that may still be added to the disk
	checkedAt time.Time // when diskRoom was measured
}

// New returns a Service. It does no I/O.
func New(cfg Config) *Service {
	cfg.TotalBytes = cmp.Or(cfg.TotalBytes, defaultTotalBytes)
	cfg.BacklogBytes = cmp.Or(cfg.BacklogBytes, cfg.TotalBytes)
	return &Service{cfg: cfg}
}

// Close deletes all backlogs. Their methods fail from then on.
func (s *Service) Close() {
	s.changing.Lock()
	defer s.changing.Unlock()

	s.closed = true
	if s.group != nil {
		s.group.Close()
	}
}

// Open returns an empty backlog, which the caller must close. It returns ErrFull unless a message of size bytes would
// fit.
func (s *Service) Open(size int) (*Backlog, error) {
	s.measureDisk()
	if err := s.reserve(int64(size)); err != nil {
		return nil, err
	}
	s.release(int64(size))

	s.changing.Lock()
	defer s.changing.Unlock()
	if err := s.openGroup(); err != nil {
		return nil, err
	}

	s.revision++
	var topic kernel.Topic
	binary.BigEndian.PutUint64(topic.ID[:], s.revision)
	change := s.group.NewBatch(store.VolatileTerm)
	change.CreatePartitions(&topic, []int32{0}, kernel.Retention{}, s.revision)
	if err := change.Commit(context.Background()); err != nil {
		return nil, err
	}

	partition, err := s.group.PartitionOf(topic.ID, 0)
	if err != nil {
		return nil, err
	}
	return newBacklog(s, topic.ID, partition), nil
}

// openGroup opens the group unless it is open. The caller holds changing.
func (s *Service) openGroup() error {
	if s.closed {
		return kernel.NewError(kernel.CodeUnavailable, "the node is stopping")
	}
	if s.group != nil {
		return nil
	}

	from := &s.cfg.Store
	limits := from.Limits
	limits.InFlightBytes = memoryBytes // at a lower limit, appends could be refused although there is room
	limits.VolatileBytes = min(cmp.Or(limits.VolatileBytes/4, memoryBytes), memoryBytes)
	group, err := store.OpenVolatile(store.Config{
		FS:     from.FS,
		Dir:    from.Dir,
		Cache:  from.Cache,
		Shards: 1,
		Logger: from.Logger.With().Str("store", "slow subscribers").Logger(),
		Now:    from.Now,
		Limits: limits,
	})
	if err != nil {
		return err
	}

	s.group = group
	return group.WaitReady(context.Background())
}

// drop deletes the partition of a backlog.
func (s *Service) drop(topic kernel.TopicID) {
	s.changing.Lock()
	defer s.changing.Unlock()

	s.revision++
	change := s.group.NewBatch(store.VolatileTerm)
	change.DropTopic(topic, s.revision)
	_ = change.Commit(context.Background()) // it fails only after Close, which deletes all files
}

// measureDisk updates diskRoom if it is outdated. Backlogs leave the disk enough space that no history is deleted for them.
func (s *Service) measureDisk() {
	s.mu.Lock()
	isCurrent := time.Since(s.checkedAt) < diskCheckInterval
	s.mu.Unlock()
	if isCurrent {
		return
	}

	fs, dir := s.cfg.Store.FS, path.Dir(s.cfg.Store.Dir)
	free, freeErr := fs.Free(dir)
	size, sizeErr := fs.Capacity(dir)
	volume := store.Volume{Size: size, Free: free, Floor: s.cfg.Store.Limits.FloorOf(size)}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.checkedAt = time.Now()
	s.diskRoom = free - volume.HistoryLevel() - diskMargin
	if freeErr != nil || sizeErr != nil {
		s.diskRoom = 0
	}
}

// reserve takes n bytes of the total and of the disk, or returns an error that wraps ErrFull.
func (s *Service) reserve(n int64) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.used+n > s.cfg.TotalBytes:
		return fmt.Errorf("%w: the slow subscribers of a node may have %s together",
			ErrFull, humanize.IBytes(uint64(s.cfg.TotalBytes)))
	case n > s.diskRoom:
		return errLowDisk
	}
	s.used += n
	s.diskRoom -= n
	return nil
}

// release returns n bytes to the total. The disk has them again once measureDisk finds them free.
func (s *Service) release(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used -= n
}
