package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/node/backup/backuppb"
	"github.com/trivium-mq/trivium/metasvc/controller"
	"github.com/trivium-mq/trivium/storage/background"
	"github.com/trivium-mq/trivium/storage/objectstore"
)

const (
	// scheduleTick is the time between two checks whether a backup is due.
	scheduleTick = time.Second
	// failurePause is the longest delay before the schedule repeats a failed backup.
	failurePause = time.Minute
	defaultKeep  = 7
)

// Schedule configures the backups to the bucket.
type Schedule struct {
	Interval time.Duration // between the starts of two backups; 0 means only on request
	Keep     int           // number of backups; 0 means 7
	Rate     int64         // read limit of scheduled backups in bytes per second; 0 means unlimited
}

// Config configures a Service.
type Config struct {
	// Write is Source.Write of the node.
	Write       func(context.Context, Request) (Report, error)
	HoldCommits HoldCommits
	Controller  *controller.Client
	Objects     objectstore.Store // nil if the node has none
	Cluster     string            // ID
	Node        string            // ID
	Schedule    Schedule
	Now         func() time.Time
	Logger      zerolog.Logger
}

// Service runs the backups that are requested from this node, and shares the cluster's scheduled backups with the other
// nodes. It is safe for concurrent use, and is a prometheus.Collector. Its errors have a kernel code.
type Service struct {
	cfg     Config
	started time.Time
	lock    bucketLock
	running sync.Mutex // held during a backup of this node
}

// NewService returns a Service. Scheduled backups are made only while Run is running.
func NewService(cfg Config) *Service {
	cfg.Schedule.Keep = cmp.Or(cfg.Schedule.Keep, defaultKeep)
	return &Service{
		cfg:     cfg,
		started: time.Now(),
		lock:    bucketLock{controller: cfg.Controller, cluster: cfg.Cluster, node: cfg.Node, now: cfg.Now},
	}
}

// Write makes a backup; see Node.Backup. A backup to the bucket also prunes the older ones, and
// fails with CodeLimit while another node writes one.
func (s *Service) Write(ctx context.Context, request Request) (Report, error) {
	if !s.running.TryLock() {
		return Report{}, kernel.NewError(kernel.CodeLimit, "another backup of this node is in progress")
	}
	defer s.running.Unlock()

	request.holdCommits = s.cfg.HoldCommits
	if !request.Bucket {
		return s.cfg.Write(ctx, request)
	}
	if s.cfg.Objects == nil {
		return Report{}, errNoBucket
	}
	if err := s.lock.acquire(ctx, func(*backuppb.State) bool { return true }); err != nil {
		return Report{}, err
	}
	return s.writeBucket(ctx, context.WithoutCancel(ctx), request)
}

// writeBucket makes a backup, prunes, and records the outcome unless the context recording ends first. The caller has
// acquired the lock.
func (s *Service) writeBucket(ctx, recording context.Context, request Request) (Report, error) {
	request.checkLock = s.lock.check
	request.Full = request.Full || s.Damage().NeedsFull
	report, err := s.cfg.Write(ctx, request)
	failure := err
	var stored *Report
	if err == nil || report.Incomplete() != nil {
		stored = &report
		if err := (bucket{s.cfg.Objects, s.cfg.Cluster}).prune(ctx, s.cfg.Schedule.Keep, s.lock.check); err != nil {
			failure = cmp.Or(failure, fmt.Errorf("the backup is complete, but older ones were not deleted: %w", err))
			s.cfg.Logger.Error().Err(err).Msg("failed to delete old backups; the next backup tries again")
		}
		if err := s.reviewDamage(ctx, request, report.ID); err != nil {
			s.cfg.Logger.Warn().Err(err).Msg("failed to check the damaged backups again; they still count as damaged")
		}
	}

	if err := s.lock.release(recording, stored, failure); err != nil && recording.Err() == nil {
		s.cfg.Logger.Warn().Err(err).Msg("failed to record the outcome of a backup; it counts as interrupted")
	}
	return report, err
}

// Run makes the scheduled backups until ctx ends. All nodes run it, and the first to find a
// backup due takes the lock.
func (s *Service) Run(ctx context.Context) {
	if s.cfg.Objects == nil {
		return
	}
	tick := time.NewTicker(scheduleTick)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			s.runIfDue(ctx)
		case <-ctx.Done():
			return
		}
	}
}

func (s *Service) runIfDue(ctx context.Context) {
	state := s.lock.state()
	busy := state.Running != nil
	if !s.cfg.Controller.HasLease() || (busy && !s.lock.abandoned(s.cfg.Controller.State(), state)) || (!busy && !s.due(state)) {
		return
	}
	if !s.running.TryLock() {
		return
	}
	defer s.running.Unlock()

	if s.lock.acquire(ctx, s.due) != nil {
		return // another node was first, or the next tick tries again
	}
	request := Request{Bucket: true, Rate: s.cfg.Schedule.Rate, holdCommits: s.cfg.HoldCommits}
	if r, err := s.writeBucket(ctx, ctx, request); err != nil && r.Incomplete() == nil && ctx.Err() == nil {
		s.cfg.Logger.Error().Err(err).Stringer("retry_in", min(s.cfg.Schedule.Interval, failurePause)).
			Msg("the scheduled backup failed")
	}
}

// next returns when the next scheduled backup is due, which may be long ago.
func (s *Service) next(state *backuppb.State) time.Time {
	interval := s.cfg.Schedule.Interval
	begun := state.Success.GetBegun()
	if state.Failure.GetId() != "" { // the backup lacked segments, and an early retry would lack them too
		begun = max(begun, state.Failure.Begun)
	}

	// A time far in the future stems from a wrong clock, and must not stop the backups.
	latest := s.cfg.Now().Add(interval).UnixMilli()
	after := func(ms int64, wait time.Duration) int64 {
		if ms > latest {
			return 0
		}
		return ms + wait.Milliseconds()
	}
	return time.UnixMilli(max(after(begun, interval), after(state.Failure.GetEnded(), min(interval, failurePause))))
}

func (s *Service) due(state *backuppb.State) bool {
	return s.cfg.Schedule.Interval > 0 && !s.next(state).After(s.cfg.Now())
}

// Status is the state of the cluster's backups to the bucket.
type Status struct {
	Enabled  bool // this node has an object store
	Schedule Schedule
	Next     time.Time // zero without a schedule
	// Running, Success and Failure are the current backup and the latest of each outcome, or nil.
	Running, Success, Failure *backuppb.Run
	Failures                  uint64 // since the cluster was created
}

// Status returns the state as this node's catalog has it. It does no I/O.
func (s *Service) Status() Status {
	state := s.lock.state()
	status := Status{
		Enabled:  s.cfg.Objects != nil,
		Schedule: s.cfg.Schedule,
		Running:  state.Running,
		Success:  state.Success,
		Failure:  state.Failure,
		Failures: state.Failures,
	}
	if status.Enabled && s.cfg.Schedule.Interval > 0 {
		status.Next = time.UnixMilli(max(s.next(state).UnixMilli(), s.cfg.Now().UnixMilli()))
	}
	return status
}

var backupTask = background.Task{
	Name:  "backup",
	Title: "Scheduled backups fail",
	Advice: "Check the object store and the object_store settings, and see `trivium backup status`. " +
		"Raise backup.rate if a backup takes too long.",
}

// overdueGrace is how long a backup may take beyond two intervals, or after the start of the node.
const overdueGrace = 30 * time.Minute

// Failures returns the failure of the scheduled backups, if they fail or are overdue. Any node may make them, so
// their outcomes are in the catalog and not in a background.Registry. It does no I/O.
func (s *Service) Failures() []background.Failure {
	status := s.Status()
	if status.Next.IsZero() {
		return nil
	}

	f := background.Failure{Task: backupTask}
	if status.Success != nil {
		f.LastSuccess = time.UnixMilli(status.Success.Begun)
	}

	due := f.LastSuccess.Add(2 * status.Schedule.Interval)
	overdue := status.Success != nil && min(s.cfg.Now().Sub(due), time.Since(s.started)) > overdueGrace
	switch {
	case status.Failure != nil && status.Failure.Begun >= status.Success.GetBegun():
		f.Error = string(status.Failure.Error)
		f.Since = time.UnixMilli(status.Failure.Ended)
	case overdue:
		f.Error = "the latest complete backup is older than two intervals"
		f.Since = due
	default:
		return nil
	}
	return []background.Failure{f}
}

// List returns the cluster's complete backups in the bucket, oldest first.
func (s *Service) List(ctx context.Context) ([]Listed, error) {
	if s.cfg.Objects == nil {
		return nil, nil
	}
	list, err := List(ctx, s.cfg.Objects, s.cfg.Cluster)
	if err != nil {
		return nil, kernel.NewError(kernel.CodeUnavailable, "%v", err)
	}
	return list, nil
}

// Verify checks the files of one of the cluster's backups in the bucket, and returns the names of the damaged files. id
// may be Latest. The result is recorded; see Damage.
// Errors: CodeNotFound, CodePrecondition (invalid manifest, or no object store), CodeUnavailable.
func (s *Service) Verify(ctx context.Context, id string, progress func(done, total int64)) (Summary, []string, error) {
	if s.cfg.Objects == nil {
		return Summary{}, nil, errNoBucket
	}

	summary, damaged, err := Verify(ctx, FromBucket(s.cfg.Objects, s.cfg.Cluster+"/"+id), progress)
	switch {
	case errors.Is(err, ErrNoBackup):
		s.recordVerification(ctx, id, nil) // an operator may have deleted a damaged backup
		err = kernel.Errorf(kernel.CodeNotFound, "backup", id, "not found")
	case errors.Is(err, ErrBackup):
		err = kernel.NewError(kernel.CodePrecondition, "%v", err)
	case err != nil:
		err = kernel.NewError(kernel.CodeUnavailable, "%v", err)
	case len(damaged) > 0:
		s.cfg.Logger.Error().Str("backup", summary.ID).Int("files", len(damaged)).
			Msg("a backup has damaged files and cannot be restored; make a full backup")
	}
	if err == nil {
		s.recordVerification(ctx, summary.ID, damaged)
	}
	return summary, damaged, err
}
