package server

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/admin"
)

// term holds the components that exist only while this node is the leader.
type term struct {
	broker *broker.Broker
	admin  *admin.Server // management API
	ended  chan struct{} // closed when the term has ended
}

func (n *process) newTerm(b *broker.Broker, log zerolog.Logger) *term {
	return &term{broker: b, admin: n.newAdmin(b, log.With().Str("listener", "http").Logger()), ended: make(chan struct{})}
}

// localLeader holds the current term, which is nil while this node is not the leader.
type localLeader struct {
	mu      sync.Mutex
	term    *term
	changed chan struct{} // closed and replaced when term changes
}

func (l *localLeader) get() *term {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.term
}

func (l *localLeader) change() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *localLeader) set(s *term) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.term = s
	close(l.changed)
	l.changed = make(chan struct{})
}

// take removes and returns the current term, so that new requests go to another node.
func (l *localLeader) take() *term {
	s := l.get()
	if s != nil {
		l.set(nil)
	}
	return s
}

const (
	// stepDownTimeout is how long clients get to detach after leadership is lost. It is
	// short because none of their writes can be confirmed.
	stepDownTimeout = 200 * time.Millisecond
	// leadRetry is the delay before retrying a term that failed to start.
	leadRetry = time.Second
)

// lead runs a term each time this node is elected, until the node stops. It sends the
// outcome of the first attempt to first.
func (n *process) lead(first chan<- error) {
	for {
		err := n.leadOnce(first)
		if n.ctx.Err() != nil {
			return
		}
		if failed := n.replicas.Failed(); failed != nil {
			n.fail(failed)
			return
		}
		if err == nil {
			continue
		}
		n.log.Error().Err(err).Msg("failed to start as leader; retrying")
		select {
		case first <- err:
		default:
		}
		select {
		case <-time.After(leadRetry):
		case <-n.ctx.Done():
			return
		}
	}
}

// leadOnce waits until this node is elected and runs the term until it ends.
func (n *process) leadOnce(first chan<- error) error {
	b, err := n.replicas.Serve(n.ctx)
	if err != nil {
		return err
	}
	s := n.newTerm(b, n.log)
	if err := n.loadDefinitions(s); err != nil && n.replicas.Alone() {
		return errors.Join(err, b.Close(n.ctx))
	} else if err != nil { // a cluster must not lose its leader to a bad file
		n.log.Error().Err(err).Msg("failed to load definitions; serving without them")
	}
	n.beginGracePeriod(b)
	n.log.Info().Uint64("epoch", b.Epoch()).Msg("this node is now the leader")
	n.leader.set(s)
	n.http.SetServer(s.admin)
	sampling, stopSampling := context.WithCancel(n.ctx)
	defer stopSampling()
	n.wg.Go(func() { s.admin.Run(sampling) })
	select {
	case first <- nil:
	default:
	}
	select {
	case <-b.Lost():
		n.log.Warn().Uint64("epoch", b.Epoch()).Msg("lost leadership; detaching clients")
	case <-s.ended: // leadership is being transferred
		select {
		case <-n.replicas.Changed():
		case <-time.After(leadRetry):
		case <-n.ctx.Done():
		}
		return nil
	case <-n.ctx.Done():
	}
	ctx, cancel := context.WithTimeout(context.Background(), stepDownTimeout)
	defer cancel()
	err = n.endTerm(ctx, false)
	<-s.ended
	return err
}

// endTerm ends the current term, if any. Clients have until ctx is done to detach. If
// transfer is set, leadership then moves to another node.
func (n *process) endTerm(ctx context.Context, transfer bool) error {
	if s := n.leader.get(); s != nil {
		s.broker.BeginDrain() // must precede the detaching of local clients
	}
	s := n.leader.take()
	if s == nil {
		return nil
	}
	n.http.SetServer(nil)
	err := s.broker.Close(ctx)
	if transfer {
		n.replicas.TransferLeadership(ctx)
	}
	close(s.ended)
	return err
}

// ready returns nil if the node is available and has finished joining. Once all nodes are
// ready, the cluster tolerates the loss of any one.
func (n *process) ready() error {
	if err := n.available(); err != nil {
		return err
	}
	select {
	case <-n.replicas.Joined():
		return nil
	default:
		return errCatchingUp
	}
}

// available returns nil if this or another node is the active leader and this node's
// metadata is current enough to authenticate users.
func (n *process) available() error {
	if !n.started.Load() {
		return errStarting
	}
	if s := n.leader.get(); s != nil {
		return s.broker.Ready()
	}
	if err := n.replicas.CheckRemoteLeader(); err != nil {
		return err
	}
	return n.replicas.CaughtUp()
}

// errStarting is the readiness error until the replicas are open.
var errStarting = errors.New("the node is starting or waiting to join its cluster; see its log")

// errCatchingUp is the readiness error of a new node that already accepts clients.
var errCatchingUp = errors.New("the node has joined and is catching up before it becomes a voter")
