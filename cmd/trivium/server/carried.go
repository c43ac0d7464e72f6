package server

import (
	"errors"
	"net"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/protocols/listener"
)

// acceptCarried takes the connections that other nodes carry here, until the node
// stops.
func (n *process) acceptCarried() {
	web := newQueue(n.address("http"))
	defer web.Close()
	var welcomes sync.WaitGroup
	defer welcomes.Wait()
	welcomes.Go(func() { _ = n.gate.Serve(web) }) // ends with the gate
	for {
		c, meta, err := n.replicas.AcceptTunnel()
		if err != nil {
			return // closed
		}
		welcomes.Go(func() {
			if err := n.welcome(c, meta, web); err != nil {
				n.log.Debug().Err(err).Msg("a connection of another node is refused")
				_ = c.SetWriteDeadline(time.Now().Add(time.Second))
				_, _ = c.Write([]byte{carryRefused})
				_ = c.Close()
			}
		})
	}
}

// address is where this node listens for a protocol, if it does.
func (n *process) address(protocol string) net.Addr {
	for _, f := range n.fronts {
		if f.Protocol == protocol {
			return f.l.Addr()
		}
	}
	return &net.TCPAddr{}
}

// welcome hands a carried connection to the server of its protocol.
func (n *process) welcome(c net.Conn, meta []byte, web *queue) error {
	peer, err := listener.ReadPeer(meta)
	if err != nil {
		return err
	}
	if n.edge.get() == nil {
		return errors.New("this node does not serve now")
	}
	if err := c.SetWriteDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	if _, err := c.Write([]byte{carryTaken}); err != nil {
		_ = c.Close()
		return nil
	}
	if err := c.SetWriteDeadline(time.Time{}); err != nil {
		_ = c.Close()
		return nil
	}
	carried, err := n.sockets.carrier("http", &n.edge.carried).Carry(c, peer)
	if err != nil || !web.put(carried) {
		_ = c.Close() // it was told that it is taken: the client connects anew
	}
	return nil
}
