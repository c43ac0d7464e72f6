// Package standby keeps a copy of a whole cluster on one node that serves no clients, and promotes that node. DESIGN.md
// has the states and the invariants.
package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/node"
	"github.com/trivium-mq/trivium/kernel/node/datadir"
	"github.com/trivium-mq/trivium/storage/vfs"
)

const (
	// saveRetry is the pause after the state could not be saved.
	saveRetry = 10 * time.Second
	// certificateNotice is how long before its expiry a certificate is reported.
	certificateNotice = 14 * 24 * time.Hour
)

// Config configures a Standby. All fields are required.
type Config struct {
	// Node configures the replicas. The Standby sets its callbacks.
	Node  node.Config
	Drill DrillChanges
	// CertificateExpiry returns when the certificate of the client listeners expires, or zero if they have none.
	CertificateExpiry func() time.Time
	// OnStarted is called when the replicas are open for the first time.
	OnStarted func()
}

// Standby is the process of a standby, until its promotion. Only Status may be called concurrently.
type Standby struct {
	cfg  Config
	dir  directory
	lock io.Closer

	follower atomic.Pointer[follower] // of the replicas that were opened last; may be nil
	warnings atomic.Pointer[[]string] // may be nil

	saveFailure error     // of the last attempt to save the state
	saveAt      time.Time // no attempt is made before it

	promotedBy *requestFile // the request that Close answers; may be nil
	report     string
}

// Needed reports whether a data directory must be given to a Standby before a broker can open it.
func Needed(dir string) bool {
	d := directory{vfs.OS(), dir}
	id, idErr := datadir.ReadIdentity(d.fs, dir) // the broker reports an unreadable identity
	begun, err := d.read(planFileName, new(plan))
	return idErr == nil && (id.IsStandby() || begun || err != nil)
}

// New claims a directory for which Needed is true. The error matches datadir.ErrLocked if another process has it.
func New(cfg Config) (*Standby, error) {
	s := &Standby{cfg: cfg, dir: directory{vfs.OS(), cfg.Node.DataDir}}
	s.cfg.OnStarted = sync.OnceFunc(cfg.OnStarted)

	var err error
	if s.lock, err = s.dir.fs.Lock(s.dir.file(runLockName)); errors.Is(err, vfs.ErrLocked) {
		err = fmt.Errorf("%s: %w", s.dir.path, datadir.ErrLocked)
	}
	return s, err
}

// Run follows the cluster. It returns nil once the node is promoted, and the caller should then open the broker. If ctx
// ends first, the error matches that of ctx.
func (s *Standby) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		if begun, err := s.dir.read(planFileName, new(plan)); begun || err != nil {
			s.cfg.Node.Logger.Warn().Msg("finishing an interrupted promotion")
			_, err := s.dir.promote(Request{}, s.cfg.Drill)
			return err
		}

		r, err := s.openAndFollow(ctx)
		switch {
		case err != nil:
			return err
		case r == nil:
			s.save()
		case s.promote(r):
			return nil
		}
	}
	return ctx.Err()
}

// Close answers the command that has promoted the node, if any. failure is why the node does not serve, or nil if it does.
func (s *Standby) Close(failure error) {
	if s.promotedBy != nil {
		if failure != nil {
			failure = fmt.Errorf("the node is promoted, but does not serve; correct this and start it again: %w", failure)
		}
		s.dir.answer(s.promotedBy, s.report, failure)
	}
	_ = s.lock.Close() // the lock also ends with the process
}

// Status describes the copy. Name, Address, Version and Switch are not set.
func (s *Standby) Status() kernel.StandbyStatus {
	status := kernel.StandbyStatus{State: kernel.StandbyCopying}
	if warnings := s.warnings.Load(); warnings != nil {
		status.Warnings = *warnings
	}
	f := s.follower.Load()
	if f == nil {
		return status
	}

	p := f.progress()
	if p.following() && !p.mustSave {
		status.State = kernel.StandbyFollowing
	}
	if p.cut != nil {
		status.Reached = p.cut.Time
	}
	if time.Since(p.askedAt) >= stallTime {
		status.Waiting = p.waiting
	}
	return status
}

// openAndFollow keeps the replicas open until there is work that needs them closed. That is a request, or saving the state
// if the request is nil.
func (s *Standby) openAndFollow(ctx context.Context) (_ *requestFile, err error) {
	if listen := s.cfg.Node.Cluster.Listen; listen == "" || listen == "off" {
		return nil, fmt.Errorf("%w: %s belongs to a standby, but cluster.listen is off", datadir.ErrCluster, s.dir.path)
	}

	f := &follower{dir: s.dir}
	if err := f.load(); err != nil {
		return nil, err
	}
	s.follower.Store(f)

	if f.node, err = node.Open(ctx, s.nodeConfig(f)); err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, f.node.Close()) }()
	if err := f.load(); err != nil { // the node may have rejoined with empty replicas
		return nil, err
	}
	f.node.Start()
	s.cfg.OnStarted()

	var following sync.WaitGroup
	defer following.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	following.Go(func() { f.run(ctx) })
	return s.awaitWork(ctx, f)
}

// nodeConfig returns the configuration of replicas without a broker. The node thus registers no process, and nothing in
// the cluster waits for it.
func (s *Standby) nodeConfig(f *follower) node.Config {
	cfg := s.cfg.Node
	cfg.ApplyLimits = &f.limits
	cfg.Standby = s.Status
	cfg.OnFailure = func(error) {} // awaitWork asks the node
	cfg.OnLead = func(uint32, *store.Replica, uint64) {}
	cfg.OnYield = func(context.Context, uint32) func() { return func() {} }
	cfg.OnDeadLetters = func(uint32, *store.DeadLetterBatch) {}
	cfg.OnKV = func(uint32, uint64, []kernel.KV) {}
	return cfg
}

// awaitWork serves requests until it has a result for openAndFollow.
func (s *Standby) awaitWork(ctx context.Context, f *follower) (*requestFile, error) {
	for wasFollowing := false; kernel.Sleep(ctx, pollInterval); {
		if err := cmp.Or(f.node.Refused(), f.node.Failed()); err != nil {
			return nil, err
		}
		s.warnings.Store(new(s.findWarnings(f)))
		if r := s.dir.takeRequest(); r != nil && s.prepare(ctx, f, r) {
			return r, nil
		}

		p := f.progress()
		if p.following() && !wasFollowing {
			wasFollowing = true
			s.cfg.Node.Logger.Info().Str("reached", formatTime(p.cut.Time)).Msg("the standby has a whole copy")
		}
		if p.mustSave && time.Now().After(s.saveAt) && s.noteSave(s.dir.checkRoomToSave()) {
			return nil, nil
		}
	}
	return nil, ctx.Err()
}

// prepare does the part of a request that needs open replicas. It returns false if it has answered the request.
func (s *Standby) prepare(ctx context.Context, f *follower, r *requestFile) (proceed bool) {
	if r.Cancel {
		report, err := cancelSwitch(ctx, f.node)
		s.dir.answer(r, report, err)
		return false
	}

	var err error
	whole := f.progress().wholeState
	s.report = s.missingObjects(ctx, f.node, whole)
	switch {
	case r.planned() && s.report != "":
		err = refuseSwitch("the standby cannot read all objects of tiered storage", whole)
	case r.planned():
		err = f.takeOver(ctx)
	case whole.cut == nil && !r.Latest:
		err = errNeverWhole
	case r.Drill != "":
		err = directory{s.dir.fs, r.Drill}.checkEmpty()
	}

	for _, group := range f.damagedGroups() {
		s.report += lacksSegments(group)
	}
	if whole.saved && !f.progress().following() {
		missing, _ := s.dir.missingSegments(whole)
		s.report += missing
	}
	if err != nil {
		s.dir.answer(r, s.report, err)
	}
	return err == nil
}

// promote carries out a prepared request, and reports whether this node is no standby any more.
func (s *Standby) promote(r *requestFile) bool {
	outcome, err := s.dir.promote(r.Request, s.cfg.Drill)
	s.report += outcome
	if err != nil || r.Drill != "" {
		s.dir.answer(r, s.report, err)
		return false
	}

	s.cfg.Node.Logger.Warn().Bool("planned", r.planned()).Str("outcome", outcome).Msg("the standby was promoted")
	s.promotedBy = r
	if r.planned() {
		s.report += "The old cluster has handed over. Nothing that it has confirmed is lost, and its nodes stop.\n"
	} else {
		s.report += "What the old cluster has confirmed since is lost. If it still runs, it goes on confirming until it reaches this node.\n"
	}
	return true
}

// save saves the state of the closed replicas, so that they can copy.
func (s *Standby) save() {
	s.cfg.Node.Logger.Info().Msg("the standby cannot go on from its present state; saving its last whole state first")
	whole, err := s.dir.whole()
	if err == nil && (progress{wholeState: whole}).following() {
		err = s.dir.save(whole.cut)
	}
	s.noteSave(err)
}

// noteSave records the outcome of saving the state or of preparing that, and reports whether it has succeeded.
func (s *Standby) noteSave(err error) bool {
	if err != nil && s.saveFailure == nil {
		s.cfg.Node.Logger.Error().Err(err).Msg("failed to save the last whole state; the standby falls behind until that succeeds")
	}
	if err != nil {
		s.saveAt = time.Now().Add(saveRetry)
	}
	s.saveFailure = err
	return err == nil
}

// findWarnings lists what could harm a promotion. The cluster shows it, because a standby has no status of its own.
func (s *Standby) findWarnings(f *follower) (list []string) {
	n := f.node
	if s.saveFailure != nil && f.progress().mustSave {
		list = append(list, fmt.Sprintf("it must save its state before it catches up, and cannot: %v", s.saveFailure))
	}
	if f.limits.Diverged() {
		list = append(list, "the cluster lacks confirmed data that the standby has, as after the rollback of a disk; "+
			"save that data with a drill, and then start the standby with an empty directory")
	}
	if n.Alarms.Load().LowDisk.On {
		list = append(list, "it is low on disk space")
	}
	if err := checkBucket(n); err != nil {
		list = append(list, err.Error())
	}
	for _, group := range f.damagedGroups() {
		list = append(list, fmt.Sprintf("it is repairing a segment of data group %d", group))
	}

	clusterExpiry, _ := n.Cluster.CertificateExpiry()
	for _, expiry := range []time.Time{clusterExpiry, s.cfg.CertificateExpiry()} {
		if !expiry.IsZero() && time.Until(expiry) < certificateNotice {
			list = append(list, "one of its certificates is valid only until "+expiry.UTC().Format(time.DateOnly))
		}
	}
	for _, failure := range n.Failures() {
		list = append(list, failure.Task.Title+": "+failure.Error)
	}
	return append(list, n.Cluster.Mismatches()...)
}
