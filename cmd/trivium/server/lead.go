package server

import (
	"context"
	"errors"
	"time"
)

const (
	// lostTime is how long clients may take to go when the node leads no more:
	// nothing that they send can be confirmed.
	lostTime = 200 * time.Millisecond
	// leadRetry is the pause after a service that could not be started.
	leadRetry = time.Second
)

// lead runs the service whenever the node leads, until it stops. The outcome of the
// first try goes to first.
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
		n.log.Error().Err(err).Msg("the node leads and cannot serve")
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

// leadOnce waits for a leadership and serves until it is over.
func (n *process) leadOnce(first chan<- error) error {
	b, err := n.replicas.Serve(n.ctx)
	if err != nil {
		return err
	}
	n.gather(b)
	s := n.newService(b, n.log)
	n.log.Info().Uint64("epoch", b.Epoch()).Msg("this node serves now")
	n.edge.set(s)
	n.gate.SetServer(s.admin)
	select {
	case first <- nil:
	default:
	}
	select {
	case <-b.Lost():
		n.log.Warn().Uint64("epoch", b.Epoch()).Msg("this node no longer leads: its clients are cut off")
	case <-s.ended: // the leadership is being passed on
		select {
		case <-n.replicas.Changed():
		case <-time.After(leadRetry):
		case <-n.ctx.Done():
		}
		return nil
	case <-n.ctx.Done():
	}
	ctx, cancel := context.WithTimeout(context.Background(), lostTime)
	defer cancel()
	err = n.endService(ctx, false)
	<-s.ended
	return err
}

// endService ends the service if there is one: its clients have until ctx ends. With
// hand it passes the leadership on to another node.
func (n *process) endService(ctx context.Context, hand bool) error {
	if s := n.edge.get(); s != nil {
		s.broker.BeginDrain() // before the clients of this node leave it
	}
	s := n.edge.take()
	if s == nil {
		return nil
	}
	n.gate.SetServer(nil)
	err := s.close(ctx)
	if hand {
		n.replicas.TransferLeadership(ctx)
	}
	close(s.ended)
	return err
}

// ready is served of a node that the others can count on: who has waited for that of all nodes
// may take any of them away.
func (n *process) ready() error {
	if err := n.served(); err != nil {
		return err
	}
	select {
	case <-n.replicas.Joined():
		return nil
	default:
		return errLearning
	}
}

// served returns nil when clients are served, here or by another node, and this one knows its
// users.
func (n *process) served() error {
	if !n.there.Load() {
		return errOpening
	}
	if s := n.edge.get(); s != nil {
		return s.broker.Ready()
	}
	if err := n.replicas.CheckRemoteLeader(); err != nil {
		return err
	}
	return n.replicas.CaughtUp()
}

// errOpening is why a node serves nobody that is not open.
var errOpening = errors.New("the node starts, or waits to be let into its cluster: its log says why")

// errLearning is why a new node is not ready, although its clients are served.
var errLearning = errors.New("the node has joined, and is to vote when it has caught up")
