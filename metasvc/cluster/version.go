package cluster

import (
	"context"
	"fmt"

	"github.com/trivium-mq/trivium/metasvc/catalog"
	"github.com/trivium-mq/trivium/metasvc/cluster/clusterpb"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
)

// versions returns the part of this program's Identity that describes versions. current is the
// cluster version of the data directory, or 0 until the node has joined.
func versions(current version.Number) transport.Versions {
	return transport.Versions{
		Min:     uint32(version.Oldest),
		Max:     uint32(version.Latest),
		Current: uint32(current),
		Release: current.Release(),
	}
}

// SetVersion records that the cluster has reached a version that this program supports. Peers
// that do not support it are refused from then on.
func (mgr *Manager) SetVersion(v version.Number) {
	mgr.updateSelf(func(id *Identity) {
		if uint32(v) > id.Versions.Current {
			id.Versions.Current, id.Versions.Release = uint32(v), v.Release()
		}
	})
}

func supported(id Identity) version.Range {
	return version.Range{Min: version.Number(id.Versions.Min), Max: version.Number(id.Versions.Max)}
}

// checkVersions refuses a peer unless both nodes support the cluster version, which is the higher of the two that they
// know. The code is CodeVersion, which stops the peer, only if the peer is at fault. This node learns that its own
// program is unsuitable from the answer to its next heartbeat.
func checkVersions(self, peer Identity) error {
	if self.Cluster != "" && peer.Cluster != "" && self.Cluster != peer.Cluster {
		return nil // another cluster's version says nothing about this one
	}

	known := self.Versions
	if peer.Versions.Current > known.Current {
		known = peer.Versions
	}
	current := version.Number(known.Current)
	if current == 0 {
		return nil // neither has joined
	}
	if err := supported(peer).Check(fmt.Sprintf("node %.64s", peer.Node), current, known.Release); err != nil {
		return &Refusal{Code: transport.CodeVersion, Reason: err.Error()}
	}
	if err := supported(self).Check("node "+self.Node, current, known.Release); err != nil {
		return &Refusal{Code: transport.CodeOther, Reason: err.Error()}
	}
	return nil
}

// Finalize raises the cluster version to the highest that all members support, and returns once the
// local catalog has it. A member that does not answer counts with its last known range. It fails
// with CodePrecondition if only some members have been upgraded.
func (mgr *Manager) Finalize(ctx context.Context) error {
	out, err := mgr.operate(ctx, &clusterpb.Operation{Kind: clusterpb.Operation_FINALIZE})
	if err != nil {
		return err
	}
	return mgr.awaitRevision(ctx, out.Index)
}

// finalize runs on the catalog leader and returns the catalog's revision. It polls the members,
// because the record of one that has just restarted still describes its previous program.
func (mgr *Manager) finalize(ctx context.Context) (uint64, error) {
	mgr.askAll(ctx, mgr.everyone(), heartbeatTimeout)
	v := mgr.view()
	var current []catalog.Node
	for _, c := range v.nodes {
		if info := v.infos[c.Raft]; info != nil {
			current = append(current, recordOf(info))
		}
	}

	if standby := v.state.Standby(); standby != nil {
		if info := mgr.fresh(standby.Raft); info != nil {
			current = append(current, recordOf(info))
		}
	}

	ops, err := v.state.Finalize(current...)
	if err != nil {
		return 0, err
	}
	res, err := mgr.replicas.Load().Catalog.Do(ctx, ops...)
	return res.Revision, err
}
