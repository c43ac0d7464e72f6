package controller

import (
	"context"
	"sync"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/controller/controllerpb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// service is the controller of one term.
type service struct {
	cfg     *Config
	ctx     context.Context // ends with the term
	term    uint64
	locks   lockQueue // held from the conflict check until the command is applied
	history *lockHistory
	grants  *grants
}

// runService serves until ctx ends.
func runService(ctx context.Context, cfg *Config, term uint64) {
	s := &service{cfg: cfg, ctx: ctx, term: term, history: newLockHistory(cfg.Catalog.Revision()), grants: newGrants(cfg)}
	cfg.Router.Register(ctx, kernel.Location{}, &controllerpb.Controller_ServiceDesc, s)
	var wg sync.WaitGroup
	wg.Go(s.announceCommits)
	wg.Go(func() { s.grants.detectCrashes(ctx) })
	s.grants.run(ctx, s.changeProcess)
	wg.Wait()
}

// announceCommits makes followers apply commands at once. Raft sends the commit index only
// with the next entry or after a timeout.
func (s *service) announceCommits() {
	for s.ctx.Err() == nil {
		changed := s.cfg.Catalog.Changed()
		s.cfg.Catalog.Raft().AnnounceCommit()
		select {
		case <-changed:
		case <-s.ctx.Done():
		}
	}
}

// changeProcess commits an op that fences, unfences or ends a process.
func (s *service) changeProcess(op catalog.Op) {
	before := s.cfg.Catalog.State()
	if _, err := s.cfg.Catalog.Commit(s.ctx, catalog.Command{Term: s.term, Ops: []catalog.Op{op}}); err != nil {
		return // it is repeated, unless the term has ended
	}

	log := func(e *zerolog.Event, id kernel.ProcessID, message string) {
		if node, wasRunning := before.Process(id); wasRunning {
			e.Str("raft_id", node).Uint32("process", uint32(id)).Msg(message)
		}
	}
	switch op := op.(type) {
	case catalog.EndCrashedProcess:
		log(s.cfg.Logger.Warn(), op.ID, "node has crashed; its exclusive queues are deleted and its sessions are disconnected")
	case catalog.EndProcess:
		log(s.cfg.Logger.Warn(), op.ID,
			"node did not renew its lease; its exclusive queues are deleted and its sessions are disconnected")
	case catalog.FenceProcess:
		switch {
		case op.Fenced:
			log(s.cfg.Logger.Info(), op.ID, "node did not renew its lease; it is fenced, and changes stop waiting for it")
		case op.Slow:
			log(s.cfg.Logger.Warn(), op.ID,
				"node has a slow disk; changes stop waiting for it, and its publishes and logins wait for them")
		case before.ProcessSlow(op.ID):
			log(s.cfg.Logger.Info(), op.ID, "node's disk is no longer slower than the others; it gets a lease again")
		default:
			log(s.cfg.Logger.Info(), op.ID, "node has renewed its lease and is no longer fenced")
		}
	}
}

// Commit implements controllerpb.ControllerServer.
func (s *service) Commit(ctx context.Context, req *controllerpb.CommitRequest) (*controllerpb.CommitResponse, error) {
	res, refused, err := s.commit(ctx, req)
	if err != nil {
		return nil, err
	}
	if req.Sync {
		if err := s.grants.await(ctx, res.Revision); err != nil {
			return nil, err
		}
	}
	return &controllerpb.CommitResponse{Progress: s.grants.progress(), Refused: kernelpb.NewError(refused)}, nil
}

// commit checks a command for conflicts and commits it. refused is the error of an op that the catalog has rejected.
// The result is zero after a conflict or a refusal.
func (s *service) commit(ctx context.Context, req *controllerpb.CommitRequest) (res catalog.Result, refused, err error) {
	cmd, err := catalog.DecodeCommand(req.Command)
	if err != nil {
		return res, nil, err
	}

	// The command locks its own ID, so that a repeated request conflicts with the first.
	set := lockSet(req.Locks)
	if set == nil {
		set = lockSet{}
	}

	set[cmd.Origin.Boot+cmd.Origin.Seq] = true
	release, _, err := s.locks.acquire(ctx, set)
	if err != nil {
		return res, nil, err
	}

	defer release()
	if s.history.conflicts(set, req.Base) {
		return res, nil, nil
	}

	// The locks must be held until the outcome is known, even if the caller gives up. The
	// outcome stays unknown only if the term ends, and then Term refuses all later commands.
	cmd.Term = s.term

	res, err = s.cfg.Catalog.Commit(s.ctx, cmd)
	switch {
	case err == nil:
		s.history.record(set, res.Revision)
		return res, nil, nil
	case kernel.CodeOf(err) == kernel.CodeInternal, kernel.UnavailableOrUnknown(err):
		return res, nil, err
	}

	// A repeated request must not succeed after the client has seen the refusal.
	s.history.record(lockSet{cmd.Origin.Boot + cmd.Origin.Seq: true}, req.Base+1)
	return catalog.Result{}, err, nil
}

// Sync implements controllerpb.ControllerServer.
func (s *service) Sync(ctx context.Context, req *controllerpb.SyncRequest) (*controllerpb.Progress, error) {
	if !s.leads() {
		return nil, rpc.ErrNotLeader
	}
	if err := s.grants.await(ctx, req.Revision); err != nil {
		return nil, err
	}
	return s.grants.progress(), nil
}

// Renew implements controllerpb.ControllerServer.
func (s *service) Renew(_ context.Context, req *controllerpb.RenewRequest) (*controllerpb.RenewResponse, error) {
	s.grants.renew(req)
	if !s.leads() {
		return nil, rpc.ErrNotLeader
	}
	return &controllerpb.RenewResponse{
		Progress: s.grants.progress(),
		Ended:    s.cfg.Catalog.State().ProcessEnded(kernel.ProcessID(req.Process)),
	}, nil
}

// leads reports whether no later controller can exist yet.
func (s *service) leads() bool {
	return s.cfg.Catalog.HasLease() && s.cfg.Catalog.Raft().Term() == s.term
}
