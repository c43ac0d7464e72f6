package cluster

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// idleConns keeps a connection without traffic to each other member, to tell a crash from a firewall.
//
// Both a crash and a firewall can make a member's host refuse connections. But when a process dies, its operating
// system closes each socket in order (the peer reads EOF), unless the socket holds unread data, which an idle
// connection never does. A firewall resets a connection or leaves it silent. idleConns is safe for concurrent use.
type idleConns struct {
	node *Manager

	mu    sync.Mutex
	peers map[string]idleState // by Raft ID
}

// idleState describes the idle connection to one member.
type idleState struct {
	open   bool   // it exists or is being dialed
	closer uint64 // boot ID of the process that has closed the last one in order, or 0
}

// keep dials the members that have no idle connection and have sent a status lately, and forgets former
// members. It does not block.
func (c *idleConns) keep(members []peer) {
	c.mu.Lock()
	defer c.mu.Unlock()

	known := make(map[string]bool, len(members))
	for _, p := range members {
		known[p.Raft] = true
		state, status := c.peers[p.Raft], c.node.peers.get(p.Raft)
		if state.open || time.Since(status.at) > statusTTL {
			continue
		}

		state.open = true
		c.peers[p.Raft] = state
		c.node.work.Go(func() { c.hold(p.Raft, status.id.Address) })
	}

	for raftID, state := range c.peers {
		if !known[raftID] && !state.open {
			delete(c.peers, raftID)
		}
	}
}

// hold dials a member, and returns when the connection has ended or the node stops.
func (c *idleConns) hold(raftID, address string) {
	defer c.update(raftID, func(s *idleState) { s.open = false })

	conn, who, err := c.node.mux.Dial(c.node.ctx, address, transport.Hello{Kind: transport.KindIdle, To: raftID})
	if err != nil {
		return
	}
	defer closeSocket(conn)
	defer context.AfterFunc(c.node.ctx, func() { closeSocket(conn) })()

	in := bufio.NewReader(io.LimitReader(conn, maxAddress))
	seenAs, greetingErr := in.ReadString('\n')
	c.update(raftID, func(s *idleState) { s.closer = 0 })

	endedInOrder := greetingErr == nil && awaitEnd(conn)
	if c.node.ctx.Err() != nil {
		return
	}

	// A proxy may close this direction last, and the peer's verdict on this node would then follow now.
	c.node.ignoreEarlierAnswers(raftID)
	closeSocket(conn)
	if !endedInOrder {
		return
	}

	c.update(raftID, func(s *idleState) { s.closer = who.Boot })
	isDirect := seenAs == conn.LocalAddr().String()+"\n"
	if isDirect && !c.node.cfg.NoCrashVerdicts {
		c.node.crashes.examine(who)
	}
}

func (c *idleConns) update(raftID string, change func(*idleState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := c.peers[raftID]
	change(&state)
	c.peers[raftID] = state
}

// closedInOrder reports whether a member's latest process has closed its idle connection.
func (c *idleConns) closedInOrder(raftID string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	closer := c.peers[raftID].closer
	return closer != 0 && closer == c.node.peers.get(raftID).id.Boot
}

// maxAddress exceeds the length of any IP address with a port, in bytes.
const maxAddress = 128

// serve holds the accepting end of an idle connection. It tells the dialer where the connection appears to come from,
// which shows whether a proxy is between them.
func (c *idleConns) serve(conn *transport.Conn) {
	defer closeSocket(conn)

	if _, err := io.WriteString(conn, conn.RemoteAddr().String()+"\n"); err == nil {
		awaitEnd(conn)
	}
	c.node.ignoreEarlierAnswers(conn.Hello.From.Raft)
}

// awaitEnd waits until an idle connection ends, and reports whether the other side has closed it in order.
func awaitEnd(conn net.Conn) (inOrder bool) {
	_, err := conn.Read(make([]byte, 1))
	return errors.Is(err, io.EOF)
}
