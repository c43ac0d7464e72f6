package raftgroup

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/trivium-mq/trivium/storage/checkpoint"
	"github.com/trivium-mq/trivium/storage/wal"
)

const keyEpoch = "Epoch"

// Epoch returns the epoch of a replica: how often its group had been recovered from a loss of quorum
// when the replica was created. Logs of different epochs may have diverged in committed entries.
func Epoch(log *wal.Group) uint32 {
	epoch, _ := log.GetUint64([]byte(keyEpoch)) // 0 if absent
	return uint32(epoch)
}

// SetEpoch stores the epoch of a replica that is not open.
func SetEpoch(log *wal.Group, epoch uint32) error {
	if epoch == Epoch(log) {
		return nil
	}
	return log.SetUint64([]byte(keyEpoch), uint64(epoch))
}

// StartEpoch makes a node the only member of a stopped group in a new epoch; see Isolate. If the replica is empty, the
// group starts again without data. A crash during the call may leave the replica in the new epoch with its old members
// or with none. The replica then has no quorum.
func StartEpoch(log *wal.Group, newest checkpoint.Meta, nodeID string, epoch uint32) error {
	index, _, term, err := End(log, newest)
	if err != nil {
		return err
	}

	// Replicas of earlier epochs may have held elections that this node missed, and a term must not have two leaders.
	now := time.Now()
	for skipped := Epoch(log); skipped < epoch; skipped++ {
		term = termAfterRecovery(term, now, now)
	}

	if err := SetEpoch(log, epoch); err != nil {
		return err
	}
	if err := Retire(log, term, 0); err != nil {
		return err
	}
	if index == 0 {
		return log.StoreLog(&raft.Log{Index: 1, Term: term, Type: raft.LogConfiguration, Data: SoleConfiguration(nodeID)})
	}
	_, err = Isolate(log, newest, nodeID)
	return err
}
