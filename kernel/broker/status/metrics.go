package status

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/kernel/rules/access/pattern"
)

var descs []*prometheus.Desc

func desc(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc("trivium_"+name, help, labels, nil)
	descs = append(descs, d)
	return d
}

// The metrics. Their names are part of the operator's interface. Each object is counted by one node,
// so that sums over the nodes give the cluster's figures.
var (
	descLed      = desc("data_groups_led", "Data groups that this node leads.")
	descReplicas = desc("data_group_replicas", "Replicas of data groups that this node holds.")

	descRetained = desc("retained_messages", "Retained messages.")

	descSessions          = desc("mqtt_sessions", "MQTT sessions, connected or not, in the data groups that this node leads.")
	descSessionsConnected = desc("mqtt_sessions_connected",
		"MQTT sessions with a connection to any node, in the data groups that this node leads.")
	descSubscriptions   = desc("mqtt_subscriptions", "Subscriptions of the MQTT sessions that this node leads.")
	descSessionMessages = desc("mqtt_session_messages",
		"Unacknowledged messages that are stored for the MQTT sessions that this node leads, once per subscription.")

	descWithheld = desc("exchange_log_withheld_total",
		"Messages left out of an exchange log because of the permissions of its user.")

	descDelayed = desc("delayed_messages", "Messages that are scheduled or wait in delayed exchanges.")

	descLogins        = desc("logins_total", "Logins by authenticator and result.", "authenticator", "result")
	descLoginsFailed  = desc("logins_failed_total", "Logins with wrong credentials.")
	descLoginsDelayed = desc("logins_delayed_total", "Logins delayed because of earlier failures.")
	descLoginsRefused = desc("logins_refused_total", "Logins refused without a password check after too many failures.")
	descLoginsWaiting = desc("logins_waiting", "Logins currently delayed by the throttle.")

	descPatternTimeouts = desc("pattern_timeouts_total",
		"Permission and policy matches that exceeded their time limit and counted as no match.")

	descPressed = desc("publishes_refused_total", "Publishes refused because the node was short of disk or memory.", "data_group")

	descConnections = desc("connections", "Connections open on this node.")
	descQueues      = desc("queues", "Queues and share groups that this node leads.")
	descExchanges   = desc("exchanges", "Exchanges. Only the catalog leader counts them.")
	descConsumers   = desc("consumers", "Consumers of the share groups that this node leads.")
	descReady       = desc("queue_messages_ready",
		"Messages ready to be delivered, in the share groups and MQTT sessions that this node leads.")
	descHeld = desc("queue_messages_unacked",
		"Messages delivered and not settled, in the share groups and MQTT sessions that this node leads.")

	descRedelivered = desc("messages_redelivered_total", "Deliveries that were marked as redelivered.")
	descRecords     = desc("log_records_total", "Records appended, once per topic they reached.", "data_group")
	descEntries     = desc("log_entries_total", "Log entries applied.", "data_group")
	descDeadLetters = desc("dead_letters_total", "Dead letters accepted by a queue.")
	descKept        = desc("dead_letters_kept_total",
		"Dead-letter attempts that must be retried because a target was missing or refused them.")
	descDenied = desc("dead_letters_denied_total",
		"Dead letters kept because the permissions of their queue's declarer leave them without a target.")
	descCheckpoints = desc("log_checkpoints_total", "Checkpoints written.", "data_group")
	descJoined      = desc("log_joined_batches_total", "Small batches that a flush has joined to an earlier one.", "data_group")
	descFlushFailed = desc("log_flush_failures_total", "Failed flushes of the write-ahead log to segment files.", "data_group")
	descScrubs      = desc("log_scrub_passes_total", "Completed integrity checks of all segments.", "data_group")
	descScrubbed    = desc("log_scrub_bytes_total", "Segment bytes read by integrity checks.", "data_group")
	descScrubBad    = desc("log_scrub_corrupt_segments", "Corrupt segments found by the last integrity check.", "data_group")
	descCompactions = desc("log_key_compactions_total", "Steps of key compaction (cleanup.policy=compact).", "data_group")
	descMerges      = desc("log_merges_total", "Segment compactions.", "data_group")
	descMerged      = desc("log_merged_bytes_total", "Bytes written by segment compactions.", "data_group")

	descBeforePacking = desc("compression_input_bytes_total",
		"Bytes of the records that this node has logged as a leader, or forwarded to one, before compression.", "path")
	descAfterPacking = desc("compression_output_bytes_total", "The same bytes after compression.", "path")
	descPackFaults   = desc("compression_faults_total", "Batches that stay uncompressed because their compressed form failed its check.")
	descRemote       = desc("remote_deliveries_total",
		"Deliveries to this node's consumers from leaders on other nodes, by where the message was read.", "source")

	descForgotten = desc("producers_forgotten_total",
		"Idle producers that a partition forgot early because their tenant was short of memory.", "data_group")
)

// Describe implements prometheus.Collector. It omits the stores' commit histograms, whose labels
// depend on the replicas held.
func (s *Service) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range descs {
		ch <- d
	}
}

// Collect implements prometheus.Collector. It computes the metrics at scrape time, off the message
// path, and calls no other node.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	deadLetters, kept := s.cfg.DeadLetters.Counts()
	logins := s.cfg.Users.LoginStats()
	for d, v := range map[*prometheus.Desc]uint64{
		descRedelivered:     s.redelivered(),
		descDeadLetters:     deadLetters,
		descKept:            kept,
		descPatternTimeouts: pattern.Timeouts(),
		descLoginsFailed:    logins.Failed.Load(),
		descLoginsDelayed:   logins.Delayed.Load(),
		descLoginsRefused:   logins.Refused.Load(),
		descDenied:          s.cfg.DeadLetters.Denied(),
		descWithheld:        s.cfg.Publish.WithheldFromLogs(),
	} {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(v))
	}

	s.cfg.Users.LoginCounts(func(authenticator, result string, n uint64) {
		ch <- prometheus.MustNewConstMetric(descLogins, prometheus.CounterValue, float64(n), authenticator, result)
	})
	gauges := s.ledGauges()
	gauges[descLoginsWaiting], gauges[descRetained] = s.cfg.Users.WaitingLogins(), int64(s.cfg.Retained.Len())
	gauges[descConnections], gauges[descReplicas] = s.cfg.Clients.Count(), int64(len(s.cfg.Node.Replicas()))
	for d, v := range gauges {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(v))
	}

	s.collectOpenTransactions(ch)
	s.collectSavedBytes(ch)
	for label, store := range s.stores() {
		collectStore(ch, label, store.Metrics())
	}
}

// collectSavedBytes reports what compression and deliveries from this node's replicas have saved.
func (s *Service) collectSavedBytes(ch chan<- prometheus.Metric) {
	count := func(d *prometheus.Desc, value uint64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
	}

	packer := s.cfg.Node.Packer
	count(descBeforePacking, packer.Logged.Before.Load(), "log")
	count(descAfterPacking, packer.Logged.After.Load(), "log")
	count(descBeforePacking, packer.Forwarded.Before.Load(), "forward")
	count(descAfterPacking, packer.Forwarded.After.Load(), "forward")
	count(descPackFaults, packer.Faults())

	fromReplica, fromLeader := s.cfg.Groups.RemoteDeliveries()
	count(descRemote, fromReplica, "replica")
	count(descRemote, fromLeader, "leader")
}

// ledGauges returns the gauges that depend on the groups that this node leads.
func (s *Service) ledGauges() map[*prometheus.Desc]int64 {
	gauges := map[*prometheus.Desc]int64{
		descLed:               0,
		descQueues:            0,
		descExchanges:         0,
		descConsumers:         0,
		descReady:             0,
		descHeld:              0,
		descDelayed:           0,
		descSessions:          0,
		descSessionsConnected: 0,
		descSubscriptions:     0,
		descSessionMessages:   0,
	}
	for _, t := range s.LocalSessionTotals() {
		gauges[descSessions] += t.Sessions
		gauges[descSessionsConnected] += t.Connected
		gauges[descSubscriptions] += t.Subscriptions
		gauges[descSessionMessages] += t.Ready + t.Unacked
	}

	state := s.cfg.View.State()
	for _, l := range s.leaders() {
		sum := l.totals(nil)
		gauges[descQueues] += sum.Queues
		gauges[descConsumers] += sum.Consumers
		gauges[descReady] += sum.Ready
		gauges[descHeld] += sum.Unacked
		if sum.Group != 0 {
			gauges[descLed]++
		}

		state.TopicsAt(l.l.Location(), func(t *kernel.Topic) {
			if t.Kind == kernel.Delay {
				gauges[descDelayed] += l.l.Store().Length(t.ID)
			}
		})
	}

	if s.Leads(kernel.Location{}) {
		gauges[descExchanges] = s.exchangeCount()
	}
	return gauges
}

// stores returns this node's replicas and its in-memory store by their group label.
func (s *Service) stores() map[string]*store.Replica {
	stores := map[string]*store.Replica{}
	for _, r := range s.cfg.Node.Replicas() {
		stores[strconv.Itoa(int(r.ID))] = r.Store
	}
	for _, l := range s.leaders() {
		if l.l.Location().IsProcess() {
			stores["memory"] = l.l.Store()
		}
	}
	return stores
}

// redelivered returns the deliveries of this node's stores that were marked as redelivered. It
// never decreases, although stores come and go.
func (s *Service) redelivered() uint64 {
	s.redeliveries.Lock()
	defer s.redeliveries.Unlock()
	current := map[*store.Replica]uint64{}
	for _, store := range s.stores() {
		current[store] = store.Metrics().Redelivered.Load()
		s.redeliveries.total += current[store] - s.redeliveries.last[store]
	}
	s.redeliveries.last = current
	return s.redeliveries.total
}

func collectStore(ch chan<- prometheus.Metric, name string, m *store.Metrics) {
	for _, v := range []struct {
		desc  *prometheus.Desc
		value uint64
	}{
		{descRecords, m.Records.Load()}, {descEntries, m.Entries.Load()},
		{descCheckpoints, m.Checkpoints.Load()}, {descForgotten, m.ProducersForgotten.Load()},
		{descFlushFailed, m.FlushFailures.Load()}, {descMerges, m.Merges.Load()}, {descJoined, m.JoinedBatches.Load()},
		{descCompactions, m.KeyCompactions.Load()}, {descMerged, m.MergedBytes.Load()}, {descPressed, m.Refused.Load()},
		{descScrubs, m.ScrubPasses.Load()}, {descScrubbed, m.ScrubBytes.Load()},
	} {
		ch <- prometheus.MustNewConstMetric(v.desc, prometheus.CounterValue, float64(v.value), name)
	}
	ch <- prometheus.MustNewConstMetric(descScrubBad, prometheus.GaugeValue, float64(m.ScrubCorrupt.Load()), name)
	ch <- m.CommitTime
}
