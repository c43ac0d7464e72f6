package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// Former is the previous identity of a node that rejoins with a fresh data directory
// because its old data was corrupt, or of one that has replaced its cluster.
type Former struct {
	Raft        string `json:"raft"`
	Incarnation string `json:"incarnation"`
	Cluster     string `json:"cluster"`
}

// replace removes a rejoining node's former identity through an ordinary membership
// change, which needs a quorum of the remaining members. It returns nil if there is
// nothing to remove. It does not decide whether the node may join.
func (mgr *Manager) replace(ctx context.Context, from Identity, f *clusterpb.Former) error {
	if self := mgr.Self(); f.Cluster != self.Cluster {
		return errClusterMismatch(self, Identity{Node: from.Node, Cluster: f.Cluster})
	}

	mgr.replacing.Lock() // two copies of a directory must not remove each other
	defer mgr.replacing.Unlock()

	m, ok := mgr.replicas.Load().Catalog.State().Node(from.Node)
	if !ok || m.Raft != f.Raft || m.Incarnation != f.Incarnation {
		return nil
	}
	if address, err := mgr.resolve(m.Raft); err == nil && address != from.Address && mgr.answers(ctx, m.Raft, address) {
		return errDuplicateNode(Identity{Node: m.ID, Address: address}, from)
	}
	if err := mgr.reach(ctx, from); err != nil {
		return unreachable(from, err)
	}

	mgr.log.Warn().Str("node", from.Node).Str("was", m.Raft).Str("is", from.Raft).
		Msg("node reported data corruption; removing it so that it can rejoin as a new member")
	_, err := mgr.startRemoval(ctx, &clusterpb.Operation{Node: []byte(from.Node)})
	if err == nil && !mgr.await(ctx, func(s *catalog.State) bool { return s.Removed(m.Raft) }) {
		err = errors.New("it is still in a Raft group")
	}
	if err != nil {
		return &Refusal{
			Code:   transport.CodeOther,
			Reason: fmt.Sprintf("cannot yet remove node %s to let it rejoin after data corruption: %v", from.Node, err),
		}
	}
	return nil
}

// answers reports whether the node with the given Raft ID is running at an address.
func (mgr *Manager) answers(ctx context.Context, raftID, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout)
	defer cancel()
	c, who, err := mgr.mux.Dial(ctx, address, transport.Hello{Kind: transport.KindRPC, To: raftID})
	if err == nil {
		_ = c.Close()
	}
	return who.Raft == raftID
}

// final is like Final, but a rejoining node keeps retrying after an incarnation or cluster
// mismatch, because an operator can still remove its former identity.
func (mgr *Manager) final(err error) bool {
	if mgr.cfg.Former != nil {
		r, ok := errors.AsType[*Refusal](err)
		if ok && (r.Code == transport.CodeIncarnation || r.Code == transport.CodeCluster) {
			return false
		}
	}
	return Final(err)
}

// Addresses returns the last known peer addresses from the data directory of a stopped
// node, without that of a standby.
func Addresses(fsys vfs.FS, dir, cluster string) (list []string) {
	file, err := readPeerCache(fsys, dir)
	if err != nil || file.Cluster != cluster {
		return nil
	}
	for _, p := range file.Peers {
		if p.Address != "" && !p.isStandby() {
			list = append(list, p.Address)
		}
	}
	return list
}
