package node

import (
	"context"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/cluster"
)

// OnClients sets the server for clients forwarded by other nodes. It applies whether or
// not this node leads, and does nothing without a cluster.
func (n *Node) OnClients(s cluster.ClientServer) {
	if n.Cluster != nil {
		n.Cluster.OnClients(s)
	}
}

// OpenClient opens a stream to the node with the given Raft ID on behalf of a local
// client. Errors are CodeUnavailable and have no side effects.
func (n *Node) OpenClient(ctx context.Context, raftID string) (cluster.Stream, error) {
	if n.Cluster == nil {
		return nil, errNoPeers()
	}
	s, err := n.Cluster.OpenClient(ctx, raftID)
	if err != nil {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return s, nil
}

// CallLogin sends a login or coordinator request to a node. Errors are CodeUnavailable
// or ctx's.
func (n *Node) CallLogin(ctx context.Context, raftID string, req []byte) ([]byte, error) {
	if n.Cluster == nil {
		return nil, errNoPeers()
	}
	b, err := n.Cluster.CallLogin(ctx, raftID, req)
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, kernel.Errorf(kernel.CodeUnavailable, "", "", "%v", err)
	}
	return b, nil
}

func errNoPeers() error {
	return kernel.Errorf(kernel.CodeUnavailable, "", "", "the node has no peers")
}
