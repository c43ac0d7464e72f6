package broker

import (
	"context"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc/rpc"
)

// A node without a majority of the catalog cannot tell whether it is cut off or the whole cluster is down. At first its
// clients wait, because most outages are failovers. In a long outage the node releases them, so that they can try
// another node, and ends logins without a wait. If the other nodes have declared it lost meanwhile, it learns that
// only when it reaches them again, and then closes the remaining connections.

// longOutage is how long a node must have been unavailable before it releases its clients. A request waits as long.
const longOutage = rpc.Timeout

// errNoLease says that the node has no catalog lease. Its text is the reason of the alarm that is raised after some
// seconds without a lease.
var errNoLease = kernel.NewError(kernel.CodeUnavailable, "this node cannot reach a majority of the cluster")

// ErrLost is the reason for closing the connections of a node that the cluster has declared lost.
var ErrLost = kernel.NewError(kernel.CodeUnavailable, "the node was unreachable for too long; reconnect")

func (b *Broker) onAvailable(available bool) {
	if available {
		b.availableAt.Store(new(time.Now()))
		b.Node.Alarms.SetLeader("")
	} else {
		b.availableAt.Store(nil)
		b.Node.Alarms.SetLeader(errNoLease.Detail)
	}
}

// availableSince returns when the last outage ended, or the current time during an outage.
func (b *Broker) availableSince() time.Time {
	if at := b.availableAt.Load(); at != nil {
		return *at
	}
	return time.Now()
}

func (b *Broker) inLongOutage() bool {
	outage := b.Node.Alarms.Load().Leader
	return outage.On && time.Since(outage.Since) >= longOutage && !b.Node.Alone()
}

// releaseClients calls the functions of Conn.WatchOutage if the node is in a long outage.
func (b *Broker) releaseClients() {
	if !b.inLongOutage() {
		return
	}

	b.log.Warn().Dur("for", longOutage).
		Msg("failed to reach a majority of the cluster; closing client connections so that the clients can try another node")
	for _, c := range b.Connections() {
		if fn := c.onOutage.Load(); fn != nil {
			(*fn)(errNoLease)
		}
	}
}

// onEnded closes all clients after the cluster has given up on this node, because their
// exclusive queues and session attachments no longer exist.
func (b *Broker) onEnded(id kernel.ProcessID) {
	for _, c := range b.Connections() {
		if c.ID().Process() != id {
			c.askToEnd(ErrLost)
		}
	}
}

// AwaitLogins is WaitReady for a client's login. In a long outage it returns CodeUnavailable at once.
func (b *Broker) AwaitLogins(ctx context.Context) error {
	if b.inLongOutage() {
		return errNoLease
	}
	return b.WaitReady(ctx)
}

// WatchOutage has fn called when the node has had no majority for 30 s, possibly within the call and more than once. fn
// should close the connection in a way that makes the client reconnect, and must not block. reason has CodeUnavailable.
func (c *Conn) WatchOutage(fn func(reason error)) {
	c.onOutage.Store(&fn)
	if c.b.inLongOutage() {
		fn(errNoLease)
	}
}
