package controller

import (
	"context"
	"sync"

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
	s.grants.run(ctx, s.endProcess)
	wg.Wait()
}

// announceCommits makes followers apply commands at once. Raft sends the commit index only
// with the next entry or after a timeout, so a barrier entry follows the commands.
func (s *service) announceCommits() {
	for s.ctx.Err() == nil {
		changed := s.cfg.Catalog.Changed()
		if group := s.cfg.Catalog.Raft(); !group.Alone() {
			_ = group.Barrier(s.ctx) // after a failure the followers wait for the timeout
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
		}
	}
}

func (s *service) endProcess(id kernel.ProcessID) error {
	_, err := s.cfg.Catalog.Commit(s.ctx, catalog.Command{Term: s.term, Ops: []catalog.Op{catalog.EndProcess{ID: id}}})
	return err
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

// commit returns a zero result after a conflict or a refusal.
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
	case kernel.CodeOf(err) == kernel.CodeInternal, kernel.Unserved(err):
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
	if !s.leads() {
		return nil, rpc.ErrNotLeader
	}
	id := kernel.ProcessID(req.Process)
	granted := s.grants.renew(id, req.Applied)
	return &controllerpb.RenewResponse{Progress: s.grants.progress(), Granted: granted, Ended: s.cfg.Catalog.State().ProcessEnded(id)}, nil
}

// Leased implements controllerpb.ControllerServer.
func (s *service) Leased(context.Context, *kernelpb.Empty) (*controllerpb.LeasedResponse, error) {
	if !s.leads() {
		return nil, rpc.ErrNotLeader
	}
	return &controllerpb.LeasedResponse{Processes: s.grants.leased()}, nil
}

// leads reports whether no later controller can exist yet.
func (s *service) leads() bool {
	return s.cfg.Catalog.HasLease() && s.cfg.Catalog.Raft().Term() == s.term
}
