package node

import (
	"fmt"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel/datadir"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/raftgroup"
)

// replicaCollector gives the figures of the replicas, of their log and of the disk that they
// are on, also while the node does not serve.
type replicaCollector struct{ n *Node }

var (
	descServing  = newDesc("cluster_serving", "1 while this node serves the clients of all nodes.")
	descMembers  = newDesc("cluster_members", "Nodes of the cluster, by whether this one has heard of them lately.", "state")
	descLeads    = newDesc("raft_leader", "1 while this node leads the group.", "group")
	descTerm     = newDesc("raft_term", "Term of the group.", "group")
	descCommitAt = newDesc("raft_commit_index", "Index up to which the group's log is known to be committed.", "group")
	descApplied  = newDesc("raft_applied_index", "Index up to which the group's log is applied here.", "group")
	descLogBytes = newDesc("raft_log_bytes", "Bytes of the group's log that are kept.", "group")
	descVoters   = newDesc("raft_voters", "Members of the group that vote.", "group")
	descWhole    = newDesc("replica_whole", "1 while all segments of the placement group are here.")
	descPulled   = newDesc("replica_segments_pulled_total", "Segments that have come from other nodes.")
	descPulledB  = newDesc("replica_pulled_bytes_total", "Bytes of segments that have come from other nodes.")
	descLapses   = newDesc("lease_lapses_total", "How often deliveries have waited for the leader's lease.")
	descExpiry   = newDesc("cluster_certificate_expiry_timestamp_seconds", "When the certificate that the node shows to others ceases to be valid.")
	descAlarm    = newDesc("alarm", "1 while the node is short of that: if it serves, publishes are refused.", "resource")
	descRaised   = newDesc("alarms_total", "How often the node has become short of that.", "resource")
	descDiskFree = newDesc("disk_free_bytes", "Free bytes of the volume of the data directory.")
	descSyncs    = newDesc("wal_syncs_total", "Syncs of the write-ahead log.")
	descSyncTime = newDesc("wal_sync_seconds_total", "Time spent in syncs of the write-ahead log.")
	descWALBytes = newDesc("wal_appended_bytes_total", "Bytes appended to the write-ahead log.")
	descWALFiles = newDesc("wal_files", "Files of the write-ahead log.")
	descDiscards = newDesc("messages_discarded_total", "Messages discarded, once per queue or subscriber that lost them.", "reason")
	descRebased  = newDesc("replica_rebased_total", "Checkpoints of other nodes taken because segments that were missing are nowhere any more.")
)

// Describe implements prometheus.Collector.
func (c replicaCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descServing, descMembers, descLeads, descTerm, descCommitAt, descApplied, descLogBytes, descVoters,
		descWhole, descPulled, descPulledB, descRebased, descLapses, descExpiry, descAlarm, descRaised, descDiskFree,
		descSyncs, descSyncTime, descWALBytes, descWALFiles, descDiscards} {
		ch <- d
	}
	c.n.cfg.Traffic.Describe(ch)
}

// Collect implements prometheus.Collector.
func (c replicaCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	n := c.n
	n.cfg.Traffic.Collect(ch)
	for reason, count := range n.Discards.All() {
		ch <- prometheus.MustNewConstMetric(descDiscards, prometheus.CounterValue, float64(count), reason.String())
	}
	n.Alarms.Each(func(resource string, on bool, raised uint64) {
		gauge(descAlarm, flag(on), resource)
		ch <- prometheus.MustNewConstMetric(descRaised, prometheus.CounterValue, float64(raised), resource)
	})
	free, _ := n.Store.Disk()
	gauge(descDiskFree, float64(free))
	gauge(descServing, flag(n.cfg.Serving()))
	gauge(descWhole, flag(n.Store.Whole()))
	if n.Cluster != nil {
		if until, ok := n.Cluster.CertificateExpiry(); ok {
			gauge(descExpiry, float64(until.Unix()))
		}
	}
	n.collectWAL(ch)
	m := n.Store.Metrics()
	for d, v := range map[*prometheus.Desc]uint64{descPulled: m.Repair.Pulled.Load(), descPulledB: m.Repair.PulledBytes.Load(), descRebased: m.Repair.Rebased.Load(), descLapses: m.Lapses.Load()} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v))
	}
	reachable, missing := 0, 0
	for _, m := range n.Members() {
		if m.Reachable {
			reachable++
		} else {
			missing++
		}
	}
	gauge(descMembers, float64(reachable), "reachable")
	gauge(descMembers, float64(missing), "missing")
	for _, g := range []struct {
		id   int
		raft *raftgroup.Group
	}{{metasvc.CatalogGroup, n.Catalog.Raft()}, {datadir.DataGroup, n.Store.Raft()}} {
		id, stats := strconv.Itoa(g.id), g.raft.Stats()
		leads, _ := g.raft.Leader()
		gauge(descLeads, flag(leads), id)
		gauge(descTerm, float64(stats.Term), id)
		gauge(descCommitAt, float64(stats.CommitIndex), id)
		gauge(descApplied, float64(stats.AppliedIndex), id)
		gauge(descLogBytes, float64(stats.LogBytes), id)
		gauge(descVoters, float64(Voters(g.raft)), id)
	}
}

// collectWAL gives the figures of the log, which all replicas of the node share.
func (n *Node) collectWAL(ch chan<- prometheus.Metric) {
	s := n.WAL.Stats()
	for d, v := range map[*prometheus.Desc]float64{descSyncs: float64(s.Syncs), descSyncTime: s.SyncTime.Seconds(), descWALBytes: float64(s.AppendedBytes)} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v)
	}
	ch <- prometheus.MustNewConstMetric(descWALFiles, prometheus.GaugeValue, float64(s.Files))
}

func flag(on bool) float64 {
	if on {
		return 1
	}
	return 0
}

// register adds the metrics of the replicas.
func (n *Node) register() error {
	r := n.cfg.Registerer
	if r == nil {
		return nil
	}
	c := replicaCollector{n}
	if err := r.Register(c); err != nil {
		return fmt.Errorf("register metrics: %w", err)
	}
	n.onClose = func() { r.Unregister(c) }
	return nil
}

func newDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("trivium_"+name, help, labels, nil)
}
