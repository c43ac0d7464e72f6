package datagroup

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

type joinFunc func(context.Context, *JoinRequest, kernel.Receiver) (Consumer, error)

// link connects this node's consumers to one leader, through a local term or a consumer stream.
// When its context ends, the consumers join again.
type link struct {
	ctx           context.Context
	leader        uint64 // identifies the leader and its term
	stream        uint64 // the number of its consumer stream, or 0 for a local term
	recoveryEpoch uint32 // see Config.RecoveryEpoch
	join          joinFunc
	paused        atomic.Bool // a leadership transfer is under way
	confirmer     confirmer

	mu       sync.Mutex
	attached map[*attachment]struct{}
}

func (c *Client) newLink(ctx context.Context, leader uint64, join joinFunc, syncAcks func(context.Context) error) *link {
	l := &link{ctx: ctx, leader: leader, join: join, attached: make(map[*attachment]struct{})}
	l.confirmer.link = l
	l.confirmer.wait = c.confirmWait
	l.confirmer.syncAcks = syncAcks
	context.AfterFunc(ctx, func() {
		for _, a := range l.attachments() {
			go a.rejoin()
		}
	})
	return l
}

func (l *link) ended() bool { return l.ctx.Err() != nil }

func (l *link) attachments() []*attachment {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.attached))
}

func (l *link) add(a *attachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attached[a] = struct{}{}
	if l.ctx.Err() != nil {
		go a.rejoin()
	}
}

func (l *link) remove(a *attachment) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.attached, a)
}

// setPaused holds back or releases the consumers' acks and QoS 2 calls. After setPaused(true) has returned, no ack or
// call is still on its way into the link.
func (l *link) setPaused(paused bool) {
	l.paused.Store(paused)
	for _, a := range l.attachments() {
		a.consumer.mu.Lock()
		a.consumer.flush()
		a.consumer.changed.Broadcast()
		a.consumer.mu.Unlock()
	}
}

// awaitLink returns the link to the current leader. Errors: rpc.ErrGone, CodeUnavailable.
func (g *group) awaitLink(ctx context.Context) (*link, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	for {
		switch l := g.link(); {
		case l != nil:
			return l, nil
		case g.client.ctx.Err() != nil:
			return nil, errClosed
		case ctx.Err() != nil:
			return nil, g.errNoLeader()
		case g.gone():
			return nil, rpc.ErrGone
		case !g.dialing:
			g.dialing = true
			go g.dial()
		}

		changed := g.changed.Wait()
		g.waiters++
		g.mu.Unlock()

		select {
		case <-changed:
		case <-ctx.Done():
		}

		g.mu.Lock()
		g.waiters--
	}
}

// link returns a link that has not ended, or nil. The caller holds mu.
func (g *group) link() *link {
	switch {
	case g.local != nil && g.local.link.ctx.Err() == nil:
		return g.local.link
	case g.remote != nil && g.remote.link.ctx.Err() == nil:
		return g.remote.link
	}
	return nil
}

// dial opens a consumer stream on behalf of all callers of awaitLink.
func (g *group) dial() {
	var retry backoff
	for {
		located := g.client.cfg.Router.Changed()
		s, err := g.openConsumers()
		g.mu.Lock()
		if err == nil {
			g.remote = s
		}
		if g.link() != nil || g.waiters == 0 || err == rpc.ErrGone || g.client.ctx.Err() != nil {
			g.dialing = false
			g.changed.Broadcast()
			g.mu.Unlock()
			return
		}

		changed := g.changed.Wait()
		g.mu.Unlock()
		retry.wait(g.client.ctx, located, changed)
	}
}
