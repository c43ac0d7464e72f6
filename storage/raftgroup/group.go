package raftgroup

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/raftgroup/beat"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// Group is one running Raft group. All methods may be called concurrently.
type Group struct {
	cfg    Config
	logger *logger
	store  *store
	fsm    *fsm
	raft   atomic.Pointer[raft.Raft]

	// gate is read-locked while a request is submitted to the library, and write-locked
	// while the library is stopped. The library completes every submitted request unless
	// it is stopped first.
	gate     sync.RWMutex
	stopped  bool           // guarded by gate; no more requests are accepted
	inflight sync.WaitGroup // requests that the library has not completed

	// When hashicorp/raft is restarted, it reads the log again from the newest checkpoint, although the state machine
	// has applied the log up to replayEnd. TruncatePrefix must keep the entries that the library has yet to read.
	// startMu guards replayEnd and excludes truncation during the restart.
	startMu   sync.Mutex
	replayEnd uint64

	proposedSeal atomic.Pointer[string] // the token of the last call of Seal; may be nil

	collector collector
	verifier  verifier
	syncer    *syncer
	lease     *Lease
	resume    resumeGuard
	timers    libraryTimers
	current   atomic.Pointer[raft.Transport]
	sent      atomic.Pointer[catchUpTransport] // current transport; nil without peers
	measured  atomic.Pointer[roundTripper]     // the transport that sent wraps, if it measures round-trip times
	inbound   atomic.Pointer[inboundTransport] // the innermost wrapper of the current transport; nil without peers

	succession  atomic.Pointer[succession] // the last replacement of a crashed leader; may be nil
	transferred atomic.Uint64              // the term that the last TimeoutNow was meant to end

	notify   chan bool             // from the library: leadership won or lost
	observed chan raft.Observation // from the library: the leader has changed
	restored chan struct{}         // a checkpoint was installed
	stop     chan struct{}
	done     chan struct{} // closed when supervise returns

	leadership atomic.Pointer[Leadership]
	lastLeader atomic.Pointer[string] // the last leader that was known; may be nil
	refusals   int                    // consecutive rejected first barriers; owned by supervise
}

// Open starts the group. The machine must hold the state of the newest
// checkpoint, see [Config.Restored].
func Open(cfg Config) (*Group, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	g := &Group{
		cfg:      cfg,
		logger:   newLogger(cfg.Logger.With().Uint32("data_group", cfg.Group.ID()).Logger()),
		store:    &store{Group: cfg.Group},
		notify:   make(chan bool, 64),
		observed: make(chan raft.Observation, 1),
		restored: make(chan struct{}, 1),
		stop:     make(chan struct{}),
		done:     make(chan struct{}),
	}

	g.leadership.Store(&Leadership{})
	g.lease = NewLease(&cfg)
	g.resume.heartbeat = cfg.Timing.Heartbeat
	g.store.now, g.store.last = g.lease.now, g.LastIndex
	g.store.timeout = int64(cfg.Timing.Heartbeat)
	g.store.floor, _ = cfg.Group.GetUint64([]byte(keyFloor)) // 0 if absent
	c := NewestCheckpoint(cfg.Checkpoints)
	if c.Index != cfg.Restored {
		return nil, fmt.Errorf("raftgroup: group %d: the state machine is at checkpoint %d, but the newest checkpoint is at %d",
			cfg.Group.ID(), cfg.Restored, c.Index)
	}

	g.fsm = &fsm{machine: cfg.Machine, restored: g.restored, configured: g.lease.configure, sync: cfg.Group.Sync}
	g.fsm.begin(c)
	g.syncer = newSyncer(g)
	g.store.syncer = g.syncer
	if err := g.start(c); err != nil {
		return nil, fmt.Errorf("raftgroup: group %d: %w", cfg.Group.ID(), err)
	}

	g.collector.start(&g.inflight)
	g.verifier.start(g)
	go g.syncer.run()
	go g.supervise()
	return g, nil
}

// start creates a library instance on the stored state.
func (g *Group) start(c checkpoint.Meta) error {
	if err := ReconcileLog(g.cfg.Group, c); err != nil {
		return err
	}
	if err := bootstrap(g.store, c, g.cfg.Bootstrap); err != nil {
		return err
	}
	if err := g.skipTerms(c); err != nil {
		return err
	}

	g.cfg.ApplyLimits.endInstall(g.cfg.Group.ID(), c.Index) // every installation ends with a start

	trans, err := g.transport()
	if err != nil {
		return err
	}

	g.current.Store(&trans)
	if term, _ := Retired(g.cfg.Group); (term > 0 || c.Index > 0) && !g.AwaitsFirstElection() {
		// A leader's lease may rely on what this replica acknowledged before the restart, so delay voting. A new
		// replica has acknowledged nothing, and may vote at once.
		g.store.quiet.Store(g.lease.now() + g.lease.length)
	}
	g.store.self = trans.EncodePeer(raft.ServerID(g.cfg.NodeID), trans.LocalAddr())
	r, err := g.newLibrary(trans)
	if err != nil {
		closeTransport(trans)
		return err
	}
	g.electSole(r, trans)
	return nil
}

// newLibrary starts a library instance and makes it the current one.
func (g *Group) newLibrary(trans raft.Transport) (_ *raft.Raft, err error) {
	defer recoverReadError(&err)
	g.startMu.Lock()
	defer g.startMu.Unlock()
	g.replayEnd = g.AppliedIndex()
	r, err := raft.NewRaft(g.raftConfig(), g.fsm, retryingStore{g.store, g}, g.store, g.snapshots(), trans)
	if err != nil {
		return nil, err
	}
	r.RegisterObserver(raft.NewObserver(g.observed, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	}))
	g.raft.Store(r)
	return r, nil
}

func (g *Group) transport() (raft.Transport, error) {
	if g.cfg.Transport == nil {
		return transport.NewSolo(g.cfg.NodeID), nil
	}

	t, err := g.cfg.Transport()
	if err != nil {
		return nil, err
	}

	if m, ok := t.(roundTripper); ok {
		g.measured.Store(&m)
	}

	peers, ok := t.(peerTransport)
	if !ok {
		closeTransport(t)
		return nil, fmt.Errorf("raftgroup: transport %T does not support pre-vote or cannot be closed", t)
	}

	inbound := newInboundTransport(peers, g)
	g.inbound.Store(inbound)
	peers = &campaignTransport{peerTransport: inbound, g: g}
	peers = &muteTransport{peerTransport: peers, lease: g.lease}
	sent := newCatchUpTransport(&leaseTransport{peers, g.lease}, g.LastIndex, g.extendBatch, &g.cfg)
	sent.synced = g.limitCommit
	g.sent.Store(sent)
	return sent, nil
}

// roundTripper is a transport that measures the network.
type roundTripper interface{ RoundTrip() time.Duration }

// RoundTrip returns the network's round-trip time from this leader to the nearest peers that form a quorum
// with it. It is 0 without peers, and for the first few seconds of their responses. It takes no lock.
func (g *Group) RoundTrip() time.Duration {
	if m := g.measured.Load(); m != nil {
		return (*m).RoundTrip()
	}
	return 0
}

// release unblocks the sends that wait for unreachable followers. With over set, later
// sends do not wait either.
func (g *Group) release(over bool) {
	if t := g.sent.Load(); t != nil {
		t.release(over)
	}
}

func closeTransport(t raft.Transport) {
	if c, ok := t.(raft.WithClose); ok {
		_ = c.Close() // nothing depends on the outcome
	}
}

// electSole starts an election immediately if this node is the only voter, because there
// is no leader to wait for.
func (g *Group) electSole(r *raft.Raft, trans raft.Transport) {
	voters, self := 0, false
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			voters++
			self = self || s.ID == raft.ServerID(g.cfg.NodeID)
		}
	}
	if voters != 1 || !self {
		return
	}
	g.store.quiet.Store(0)
	_ = g.timeOutNow(trans) // on failure the election timer starts the election a second later
}

// supervise turns library events into Watch calls and restarts the library when needed.
func (g *Group) supervise() {
	defer close(g.done)
	disk := beat.NewTicker(g.cfg.Timing.Heartbeat)
	defer disk.Stop()

	again := false // a won leadership has not been announced yet, so lead must be retried
	for {
		select {
		case leads := <-g.notify:
			again = false
			if leads {
				again = g.lead()
			} else {
				g.follow()
			}
		case <-disk.C:
			g.resume.tick(time.Now(), g.leadership.Load().Leader)
			g.checkDiskStall()
			again = again && g.lead()
		case <-g.observed:
			if !g.leadership.Load().Leader {
				g.follow()
			}
		case <-g.restored:
			g.restart()
		case <-g.stop:
			return
		}
	}
}

// lead announces leadership once all earlier commits are applied. It returns true if the call must be retried. That
// happens while a transfer from an earlier term awaits a response: the library then stays leader but rejects every
// request.
func (g *Group) lead() (again bool) {
	r := g.raft.Load()
	index, err := g.firstBarrier(r)
	if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		g.refusals = 0
	} else {
		g.refusals++
		if g.refusals == stallFactor {
			g.failStop(r)
		}
	}

	if err != nil {
		return r.State() == raft.Leader // otherwise leadership is lost and a notification follows
	}
	term, err := g.cfg.Group.Term(index)
	if leads := r.State() == raft.Leader; err != nil || !leads || g.lease.isAbandoned(term) {
		return leads // retry with a new barrier entry
	}

	g.lease.Begin(term, r.GetConfiguration().Configuration())
	g.announce(Leadership{Leader: true, LeaderID: g.cfg.NodeID, Term: term})
	return false
}

// failStop stops a group whose library will never accept another command but would prevent
// the election of another leader.
func (g *Group) failStop(r *raft.Raft) {
	g.gate.Lock()
	defer g.gate.Unlock()
	g.inflight.Wait()
	g.release(true)
	f := r.Shutdown()
	_ = g.broken(errStuck) // report first: shutdown can take as long as an RPC timeout
	_ = f.Error()
}

// follow ends this node's lease, and announces the leader that the library now knows, if any.
func (g *Group) follow() {
	r := g.raft.Load()
	_, id := r.LeaderWithID()
	if string(id) == g.cfg.NodeID {
		return // lead announces it once the barrier is applied
	}
	g.lease.Begin(0, raft.Configuration{})
	g.release(false)
	g.announce(Leadership{LeaderID: string(id), Term: r.CurrentTerm()})
}

// announce stores the leadership and passes it to Config.Watch, unless it is unchanged.
func (g *Group) announce(l Leadership) {
	if *g.leadership.Load() == l {
		return
	}
	g.leadership.Store(&l)
	if l.LeaderID != "" {
		g.lastLeader.Store(&l.LeaderID)
	}
	if g.cfg.Watch != nil {
		g.cfg.Watch(l)
	}
}

// restart replaces the library instance after a checkpoint was installed. Otherwise the
// library may keep the last index of a deleted tail and reject every append from the
// leader.
func (g *Group) restart() {
	g.gate.Lock()
	defer g.gate.Unlock()

	g.inflight.Wait()
	old := g.raft.Load()

	// The goroutine that installs the checkpoint also answers this request, so the
	// response means that the installation is complete. Stopping the library earlier would
	// report a failure to the leader.
	_ = old.VerifyLeader().Error()
	g.release(true)
	err := old.Shutdown().Error()
	if err == nil {
		err = g.start(NewestCheckpoint(g.cfg.Checkpoints))
	}
	if err != nil {
		_ = g.broken(err)
	}
}

// Close stops the group and waits for its goroutines. A leader with peers should first
// call [Group.TransferLeadership]. In-flight proposals get their outcome; later ones fail
// with ErrNotApplied.
func (g *Group) Close() error {
	g.gate.Lock()
	select {
	case <-g.stop:
		g.gate.Unlock()
		return ErrClosed
	default:
	}
	g.stopped = true
	close(g.stop)
	g.gate.Unlock()

	// Let the running library complete its requests: a leader either commits them or loses
	// its quorum and steps down. Stopping it first would leave some unanswered.
	g.inflight.Wait()
	<-g.done
	g.verifier.close()
	g.release(true)
	shutdown := g.raft.Load().Shutdown()
	closeTransport(*g.current.Load()) // the library would wait for a transfer, however long it takes
	err := shutdown.Error()
	g.syncer.close()
	g.collector.close()
	g.cfg.ApplyLimits.forget(g.cfg.Group.ID())
	if err != nil {
		return fmt.Errorf("raftgroup: close: %w", err)
	}
	return nil
}
