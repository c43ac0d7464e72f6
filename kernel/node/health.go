package node

import (
	"time"

	"github.com/trivium-mq/trivium/kernel/alarm"
	"github.com/trivium-mq/trivium/kernel/cluster"
	"github.com/trivium-mq/trivium/metasvc/beat"
)

// slowTime is how long a disk is reported as slow after a slow write.
const slowTime = 30 * time.Second

// slowOnDisk returns the WAL disk's health as reported to peers.
func (n *Node) slowOnDisk() bool {
	log := n.walRef.Load()
	return log != nil && log.Slow(slowTime)
}

// CurrentAlarms returns this node's alarms with up-to-date figures.
func (n *Node) CurrentAlarms() *alarm.Snapshot {
	return n.Alarms.Current(n.Replicas()[0].Store.Disk)
}

// watchAlarms maintains the memory and replica alarms until the node closes.
func (n *Node) watchAlarms() {
	memory := alarm.NewMemoryGauge(n.cfg.MemoryBytes)
	tick := beat.NewTicker(alarm.MemoryInterval)
	defer tick.Stop()
	for i := 0; ; i++ {
		memory.Check(n.Alarms)
		if i%10 == 0 {
			n.Alarms.SetReplicas(shortOfReplicas(n.Members(), n.lowOnDisk()))
		}
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}
	}
}

// shortOfReplicas reports whether the reachable voters with free disk space are fewer
// than a quorum. At least one must be low on disk: unreachable peers alone may mean that
// this node stalled and no longer leads.
func shortOfReplicas(members []cluster.Member, selfLow bool) (on bool, short, voters int) {
	full := 0
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		low := m.Low
		if m.Self {
			low = selfLow
		}
		if low {
			full++
		}
		if low || !m.Self && !m.Reachable {
			short++
		}
	}
	return full > 0 && voters > 1 && voters-short <= voters/2, short, voters
}

// lowOnDisk returns the disk status reported to peers.
func (n *Node) lowOnDisk() bool { return n.Alarms.Load().Disk.On }
