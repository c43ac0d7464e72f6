package backup

import "github.com/prometheus/client_golang/prometheus"

var (
	descInterval = prometheus.NewDesc("trivium_backup_interval_seconds",
		"Time between scheduled backups to the bucket; 0 if there is no schedule.", nil, nil)
	descSuccess = prometheus.NewDesc("trivium_backup_last_success_timestamp_seconds",
		"Start of the cluster's latest complete backup to the bucket; 0 if there is none.", nil, nil)
	descFailures = prometheus.NewDesc("trivium_backup_failures_total",
		"Failed backups of the cluster to the bucket, and failures to delete old ones.", nil, nil)
	descRunning = prometheus.NewDesc("trivium_backup_running",
		"1 while a node of the cluster writes a backup to the bucket.", nil, nil)
)

// Describe implements prometheus.Collector.
func (s *Service) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descInterval, descSuccess, descFailures, descRunning} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (s *Service) Collect(ch chan<- prometheus.Metric) {
	state := s.lock.state()
	running := 0.0
	if state.Running != nil {
		running = 1
	}
	ch <- prometheus.MustNewConstMetric(descInterval, prometheus.GaugeValue, s.cfg.Schedule.Interval.Seconds())
	ch <- prometheus.MustNewConstMetric(descSuccess, prometheus.GaugeValue, float64(state.Success.GetBegun())/1000)
	ch <- prometheus.MustNewConstMetric(descFailures, prometheus.CounterValue, float64(state.Failures))
	ch <- prometheus.MustNewConstMetric(descRunning, prometheus.GaugeValue, running)
}
