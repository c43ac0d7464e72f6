package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/storage/raftgroup/transport"
	"github.com/trivium-mq/trivium/storage/statefile"
	"github.com/trivium-mq/trivium/storage/vfs"
)

// A promoted standby, or a node that was forced to become a new cluster, replaces its former cluster. The nodes of that
// cluster still dial it as their member. It refuses them with CodeReplaced, and they stop and record that on disk. This is
// the fence. A mistaken fence stops a healthy cluster, so a node obeys one only if all of the following hold:
//
//   - The node has dialed a current member at its recorded address, and the certificate there names that member.
//   - The refusal names the node's own cluster, and the member's Raft ID and incarnation.
//   - The member itself no longer answers, here or at another node. Otherwise a copy of its directory has refused.
//   - No reachable node has removed the member.

const (
	fenceFileName = "replaced.json"
	// originalSilence is how long a member must have sent no heartbeat before a fence in its name counts.
	originalSilence = 3 * heartbeatInterval
)

// fenceFile is the JSON layout of replaced.json.
type fenceFile struct {
	Cluster string `json:"cluster"` // the replaced cluster
	Node    string `json:"node"`    // the member that has replaced it
	By      string `json:"by"`      // the new cluster
	Lifted  bool   `json:"lifted,omitempty"`
}

func (f *fenceFile) refusal() *Refusal {
	return &Refusal{
		Code: transport.CodeReplaced,
		Reason: fmt.Sprintf("node %s was promoted or recovered, now belongs to cluster %s, and has replaced this cluster; "+
			"this node stays stopped and keeps its data: to prepare the way back, start it with an empty data directory, "+
			"--standby and node %[1]s in cluster.join; leave out --standby only if the two are at the same site; "+
			"to undo the promotion, see `trivium recover --lift-fence`", f.Node, f.By),
	}
}

// readFence returns the fence of a cluster, or nil. A file that cannot be read is an error, because it may be a fence.
func readFence(fsys vfs.FS, dir, cluster string) (*fenceFile, error) {
	file := new(fenceFile)
	err := statefile.Read(fsys, path.Join(dir, fenceFileName), file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if err != nil || file.Cluster != cluster {
		return nil, nil
	}
	return file, nil
}

// CheckFence returns a [*Refusal] if a data directory records that its cluster was replaced.
func CheckFence(fsys vfs.FS, dir, cluster string) error {
	file, err := readFence(fsys, dir, cluster)
	if file == nil || file.Lifted {
		return err
	}
	return file.refusal()
}

// LiftFence lets a stopped node start again, and makes it disregard the cluster that has replaced its own. It does
// nothing if the node has no fence.
func LiftFence(fsys vfs.FS, dir, cluster string) error {
	file, err := readFence(fsys, dir, cluster)
	if file == nil {
		return err
	}
	file.Lifted = true
	return writeFile(fsys, dir, fenceFileName, file)
}

// Replaced reports whether err says that this node's cluster was replaced.
func Replaced(err error) bool {
	r, ok := errors.AsType[*Refusal](err)
	return ok && r.Code == transport.CodeReplaced
}

// fenceReason returns the reason with which the successor of a member refuses. Nodes compare it, so it is part of the
// protocol.
func fenceReason(f Former) string {
	return fmt.Sprintf("member %s with incarnation %s has replaced cluster %s", f.Raft, f.Incarnation, f.Cluster)
}

// refuseReplaced returns a refusal if a hello is meant for a member that this node has been.
func (mgr *Manager) refuseReplaced(h transport.Hello) error {
	for _, f := range mgr.cfg.Replaces {
		if h.From.Cluster == f.Cluster && h.To == f.Raft {
			return &Refusal{Code: transport.CodeReplaced, Reason: fenceReason(f)}
		}
	}
	return nil
}

// confirmFence checks the conditions for a fence by a member. If they hold, it records the fence and returns the refusal
// with which this node must stop. Otherwise it returns nil.
func (mgr *Manager) confirmFence(p peer) *Refusal {
	if !mgr.isSilentMember(p) {
		return nil
	}

	cluster := mgr.Self().Cluster
	who, refused := mgr.greet(p.Raft, p.Address)
	want := fenceReason(Former{Raft: p.Raft, Incarnation: p.Incarnation, Cluster: cluster})
	if refused == nil || refused.Code != transport.CodeReplaced || refused.Reason != want || who.Node != p.Node {
		return nil
	}

	file := &fenceFile{Cluster: cluster, Node: p.Node, By: who.Cluster}
	if mgr.cfg.FS == nil {
		return file.refusal()
	}
	if old, _ := readFence(mgr.cfg.FS, mgr.cfg.Dir, cluster); old != nil && old.Lifted && old.By == file.By {
		return nil
	}
	if err := writeFile(mgr.cfg.FS, mgr.cfg.Dir, fenceFileName, file); err != nil {
		mgr.log.Error().Err(err).Msg("failed to record that this cluster was replaced; do not start this node again")
	}
	return file.refusal()
}

// isSilentMember reports whether p is still a member, and has stopped running as one, as far as this node and its
// reachable peers know.
func (mgr *Manager) isSilentMember(p peer) bool {
	if r := mgr.replicas.Load(); r != nil {
		record, listed := r.Catalog.State().Node(p.Node)
		if r.Catalog.State().Removed(p.Raft) || (listed && record.Leaving) {
			return false
		}
	}
	if time.Since(mgr.peers.get(p.Raft).seen) < originalSilence {
		return false
	}

	for _, other := range mgr.others() {
		info := mgr.fresh(other.Raft)
		if slices.Contains(info.GetReaches(), p.Raft) {
			return false
		}
		for _, g := range info.GetGroups() {
			knowsMembers := g.Group == metasvc.CatalogGroup && len(g.Voters) > 0
			if knowsMembers && !isMember(g, p.Raft) && !slices.Contains(g.Standbys, p.Raft) {
				return false
			}
		}
	}
	return true
}

// greet exchanges a hello with the node at an address. It returns the node's identity and its refusal, if there is one.
func (mgr *Manager) greet(raftID, address string) (Identity, *Refusal) {
	ctx, cancel := context.WithTimeout(mgr.ctx, heartbeatTimeout)
	defer cancel()

	c, who, err := mgr.dialRPC(ctx, raftID, address)
	if err == nil {
		_ = c.Close()
	}
	refused, _ := errors.AsType[*Refusal](err)
	return who, refused
}

// mayBeFormerMember reports whether a seed that has refused this node may belong to a cluster that this node has left.
// Such a seed may have stopped since.
func (mgr *Manager) mayBeFormerMember(address string) bool {
	if len(mgr.cfg.FormerClusters) == 0 {
		return false
	}
	who, _ := mgr.greet("", address)
	return who.Cluster == "" || slices.Contains(mgr.cfg.FormerClusters, who.Cluster)
}
