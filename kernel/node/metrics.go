package node

import (
	"fmt"
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/metasvc"
	"github.com/trivium-mq/trivium/metasvc/version"
	"github.com/trivium-mq/trivium/storage/raftgroup"
)

// replicaCollector exports replica, WAL and disk metrics on leaders and followers.
type replicaCollector struct{ n *Node }

var (
	descMembers = newDesc("cluster_members", "Cluster nodes by reachability from this node.", "state")
	descRelayed = newDesc("cluster_relayed_peers",
		"Nodes that this node calls through a third one, because the direct link has failed.")
	descStandbyFollowing = newDesc(
		"standby_following",
		"1 while the standby is reachable and has a whole copy that it advances.",
		"standby",
	)
	descStandbyLag = newDesc("standby_lag_seconds",
		"Age of the state that a promotion of the standby would give. It is absent while that is unknown.", "standby")
	descLeaving = newDesc("cluster_removals", "Nodes that are being removed.")
	descLoad    = newDesc("cluster_load",
		"Load of the data groups that this node leads, by which the cluster is balanced.", "kind")
	descStored      = newDesc("cluster_stored_bytes", "Record bytes of the data groups in which this node votes.")
	descRebalancing = newDesc("cluster_rebalance_active", "1 until the balancing of the cluster has come to rest.")
	descPaused      = newDesc("cluster_rebalance_paused", "1 while an operator has paused the balancing of the cluster.")
	descQuorum      = newDesc("raft_quorum",
		"1 if the group has a leader and a majority of its voters can store entries, as seen from this node.", "data_group")
	descLagging = newDesc("raft_voters_lagging",
		"Voters of the group that are unreachable or not caught up, as seen from this node.", "data_group")
	descLag = newDesc("replica_lag_entries",
		"Committed log entries that this replica has yet to apply.", "data_group")
	descMissing     = newDesc("replica_missing_bytes", "Segment bytes that this replica has yet to fetch.", "data_group")
	descClockOffset = newDesc("clock_offset_seconds",
		"Seconds by which this node's system clock is ahead of the cluster's time.")
	descClockAgreed = newDesc("clock_agreed",
		"1 if a majority of the nodes' clocks agrees. Otherwise expiry and retention wait.")
	descMismatches      = newDesc("cluster_settings_mismatches", "Settings in which this node disagrees with the cluster.")
	descVersion         = newDesc("cluster_version", "The cluster version, as this node has applied it.")
	descSupported       = newDesc("cluster_version_supported", "The highest cluster version that this node's program supports.")
	descLeads           = newDesc("raft_leader", "1 while this node leads the group.", "data_group")
	descTerm            = newDesc("raft_term", "Term of the group.", "data_group")
	descCommitAt        = newDesc("raft_commit_index", "Raft commit index of the group.", "data_group")
	descApplied         = newDesc("raft_applied_index", "Raft applied index of the group on this node.", "data_group")
	descLogBytes        = newDesc("raft_log_bytes", "Size of the group's Raft log in bytes.", "data_group")
	descVoters          = newDesc("raft_voters", "Number of voters in the group.", "data_group")
	descFullyReplicated = newDesc("replica_fully_replicated", "1 if this replica has every segment file.", "data_group")
	descPulled          = newDesc("replica_segments_pulled_total", "Segments fetched from other nodes.", "data_group")
	descPulledB         = newDesc("replica_pulled_bytes_total", "Segment bytes fetched from other nodes.", "data_group")
	descLapses          = newDesc("lease_lapses_total", "How often deliveries have waited for the leader's lease.", "data_group")
	descExpiry          = newDesc("cluster_certificate_expiry_timestamp_seconds",
		"Expiry time of the node's cluster certificate.")
	descAlarm    = newDesc("alarm", "1 while the resource alarm is on.", "resource")
	descRaised   = newDesc("alarms_total", "Number of times the resource alarm was raised.", "resource")
	descDiskFree = newDesc("disk_free_bytes", "Free bytes of the volume of the data directory.")
	descSyncs    = newDesc("wal_syncs_total", "Syncs of the write-ahead log.")
	descSyncTime = newDesc("wal_sync_seconds_total", "Time spent in syncs of the write-ahead log.")
	descWALBytes = newDesc("wal_appended_bytes_total", "Bytes appended to the write-ahead log.")
	descWALFiles = newDesc("wal_files", "Files of the write-ahead log.")
	descLogCache = newDesc("log_cache_bytes", "Memory for cached log entries and blocks of segments.")
	descDiscards = newDesc("messages_discarded_total",
		"Messages discarded, once per queue or subscriber that lost them.", "reason")
	descRebased = newDesc("replica_rebased_total",
		"Checkpoints installed from a peer because no peer had a missing segment.", "data_group")
)

// Describe implements prometheus.Collector.
func (c replicaCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descMembers, descRelayed, descLeaving, descQuorum, descLagging, descLag, descMissing,
		descLoad, descStored, descRebalancing, descPaused, descLeads,
		descTerm, descCommitAt, descApplied, descLogBytes, descVoters,
		descFullyReplicated, descPulled, descPulledB, descRebased, descLapses, descExpiry, descAlarm, descRaised, descDiskFree,
		descVersion, descSupported, descMismatches, descClockOffset,
		descClockAgreed, descSyncs, descSyncTime, descWALBytes, descWALFiles,
		descLogCache, descDiscards, descStandbyFollowing, descStandbyLag} {
		ch <- d
	}
	for _, d := range tierDescs {
		ch <- d
	}
	if t := c.n.cfg.Traffic; t != nil {
		t.Describe(ch)
	}
}

// Collect implements prometheus.Collector.
func (c replicaCollector) Collect(ch chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	n := c.n
	if t := n.cfg.Traffic; t != nil {
		t.Collect(ch)
	}

	for reason, count := range n.Discards.All() {
		ch <- prometheus.MustNewConstMetric(descDiscards, prometheus.CounterValue, float64(count), reason.String())
	}
	n.Alarms.Each(func(resource string, on bool, raised uint64) {
		gauge(descAlarm, flag(on), resource)
		ch <- prometheus.MustNewConstMetric(descRaised, prometheus.CounterValue, float64(raised), resource)
	})
	free, _ := n.disk()
	gauge(descDiskFree, float64(free))
	gauge(descVersion, float64(n.ClusterVersion()))
	gauge(descSupported, float64(version.Latest))
	if n.Cluster != nil {
		offset, agreed := n.Cluster.ClockOffset()
		gauge(descClockOffset, offset.Seconds())
		gauge(descClockAgreed, flag(agreed))
		gauge(descMismatches, float64(len(n.Cluster.Mismatches())))
		if until, ok := n.Cluster.CertificateExpiry(); ok {
			gauge(descExpiry, float64(until.Unix()))
		}
	}

	n.collectStorage(ch)
	n.collectTier(ch, gauge)
	n.collectCluster(gauge)
	gauge(descRelayed, float64(n.relayedPeers()))
	collectRaft(ch, strconv.Itoa(metasvc.CatalogGroup), n.Catalog.Raft())

	for _, r := range n.Replicas() {
		id, m := strconv.Itoa(int(r.ID)), r.Store.Metrics()
		collectRaft(ch, id, r.Store.Raft())
		gauge(descFullyReplicated, flag(r.Store.FullyReplicated()), id)
		for d, v := range map[*prometheus.Desc]uint64{
			descPulled:  m.Repair.Pulled.Load(),
			descPulledB: m.Repair.PulledBytes.Load(),
			descRebased: m.Repair.Rebased.Load(),
			descLapses:  m.Lapses.Load(),
		} {
			ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v), id)
		}
	}
}

// loadNames holds the label of each kernel.LoadKind.
var loadNames = [len(kernel.Load{})]string{"queues", "partitions", "sessions", "bytes", "message_rate", "byte_rate"}

// collectCluster exports this node's view of the members and of all groups, including those of
// which it has no replica.
func (n *Node) collectCluster(gauge func(*prometheus.Desc, float64, ...string)) {
	var s kernel.ClusterStatus
	if n.Cluster != nil {
		s = n.Cluster.Known()
	}
	if s.Standby != nil {
		gauge(descStandbyFollowing, flag(s.Standby.State == kernel.StandbyFollowing), s.Standby.Name)
		if lag, known := s.Standby.Lag(); known {
			gauge(descStandbyLag, lag.Seconds(), s.Standby.Name)
		}
	}

	var missing, leaving float64
	for _, m := range s.Nodes {
		missing += flag(m.State == kernel.NodeUnreachable || m.State == kernel.NodeRefused)
		leaving += flag(m.Removal != nil)
		if m.Name != s.Node {
			continue
		}

		for kind, name := range loadNames {
			gauge(descLoad, m.Led[kind], name)
		}
		gauge(descStored, m.Stored[kernel.LoadBytes])
		for _, r := range m.Replicas {
			gauge(descLag, float64(r.Lag), strconv.Itoa(int(r.Group)))
			gauge(descMissing, float64(r.MissingBytes), strconv.Itoa(int(r.Group)))
		}
	}

	gauge(descMembers, float64(len(s.Nodes))-missing, "reachable")
	gauge(descMembers, missing, "missing")
	gauge(descLeaving, leaving)
	gauge(descRebalancing, flag(s.Rebalancing.Active))
	gauge(descPaused, flag(s.Rebalancing.Paused))

	for _, g := range s.Groups {
		if g.Serves() {
			gauge(descQuorum, flag(g.Quorum), strconv.Itoa(int(g.Group)))
			gauge(descLagging, float64(len(g.Lagging)), strconv.Itoa(int(g.Group)))
		}
	}
}

// collectRaft exports the Raft state of one replica.
func collectRaft(ch chan<- prometheus.Metric, id string, g *raftgroup.Group) {
	stats, voters := g.Stats(), 0.0
	leads, _ := g.Leader()
	for _, s := range g.Servers() {
		voters += flag(!s.Learner)
	}
	for d, v := range map[*prometheus.Desc]float64{
		descLeads:    flag(leads),
		descTerm:     float64(stats.Term),
		descCommitAt: float64(stats.CommitIndex),
		descApplied:  float64(stats.AppliedIndex),
		descLogBytes: float64(stats.LogBytes),
		descVoters:   voters,
	} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, id)
	}
}

// collectStorage exports the metrics of the WAL and the cache, which all groups share.
func (n *Node) collectStorage(ch chan<- prometheus.Metric) {
	s := n.WAL.Stats()
	for d, v := range map[*prometheus.Desc]float64{
		descSyncs:    float64(s.Syncs),
		descSyncTime: s.SyncTime.Seconds(),
		descWALBytes: float64(s.AppendedBytes),
	} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v)
	}
	ch <- prometheus.MustNewConstMetric(descWALFiles, prometheus.GaugeValue, float64(s.Files))
	ch <- prometheus.MustNewConstMetric(descLogCache, prometheus.GaugeValue, float64(n.cache.Bytes()))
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
