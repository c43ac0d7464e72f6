package status

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
)

// maxTransactionSeries limits the topics that a scrape reports. Those with the oldest transactions
// come first.
const maxTransactionSeries = 100

// minTransactionAge keeps the usual short transactions out of the metrics.
const minTransactionAge = time.Second

var (
	descTransactionAge = desc("topic_open_transaction_age_seconds",
		"Age of the open Kafka transaction at which the consumers of a topic or queue wait.",
		"vhost", "topic", "transactional_id")
	descTransactionWaiting = desc("topic_open_transaction_messages",
		"Messages of a topic or queue that are in or behind an open Kafka transaction.", "vhost", "topic", "transactional_id")
)

// oldestTransaction returns nil if the topic has no open transaction.
func (s *leaderServer) oldestTransaction(topic kernel.TopicID) *statuspb.Transaction {
	t, ok := s.l.Store().OldestTransaction(topic)
	if !ok {
		return nil
	}
	return &statuspb.Transaction{
		ProducerId:      t.ProducerID,
		TransactionalId: []byte(t.ID),
		Start:           t.Start,
		Partition:       t.Partition,
		FirstOffset:     t.FirstOffset,
		Waiting:         t.Waiting,
	}
}

// olderTransaction combines what two data groups report about a topic. Both may be nil.
func olderTransaction(a, b *statuspb.Transaction) *statuspb.Transaction {
	if a == nil || (b != nil && b.Start < a.Start) {
		a, b = b, a
	}
	if a != nil {
		a.Waiting += b.GetWaiting()
	}
	return a
}

// collectOpenTransactions reports the oldest transaction of the topics that this node leads.
func (s *Service) collectOpenTransactions(ch chan<- prometheus.Metric) {
	var list []store.OpenTransaction
	for _, l := range s.leaders() {
		list = append(list, l.l.Store().OpenTransactions()...)
	}

	waiting := make(map[kernel.TopicID]int64)
	for i, t := range list {
		if i == 0 || t.Topic != list[i-1].Topic || t.Partition != list[i-1].Partition {
			waiting[t.Topic] += t.Waiting
		}
	}

	slices.SortFunc(list, func(a, b store.OpenTransaction) int { return cmp.Compare(a.Start, b.Start) })
	state := s.cfg.View.State()
	reported := make(map[kernel.TopicID]bool)
	for _, t := range list {
		age := kernel.Now().Sub(time.UnixMilli(t.Start))
		if age < minTransactionAge || len(reported) == maxTransactionSeries {
			return
		}

		topic, ok := state.TopicByID(t.Topic)
		if !ok || reported[t.Topic] {
			continue
		}

		reported[t.Topic] = true
		labels := []string{topic.Tenant, topic.Name, t.ID}
		for i := range labels {
			labels[i] = strings.ToValidUTF8(labels[i], "\uFFFD")
		}
		ch <- prometheus.MustNewConstMetric(descTransactionAge, prometheus.GaugeValue, age.Seconds(), labels...)
		ch <- prometheus.MustNewConstMetric(descTransactionWaiting, prometheus.GaugeValue, float64(waiting[t.Topic]), labels...)
	}
}
