package objects

import (
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// Counter returns a count of m, which may be nil, with its rate.
func Counter(m *statuspb.Measure, c statuspb.Counter) (int64, api.Rate) {
	return m.Count(c), api.Rate{Rate: m.Rate(c), Unknown: m.LacksRate(c)}
}

// utilisation returns the fraction of time in which a queue's consumers could take more
// messages. As in RabbitMQ, it is 0 without consumers.
func utilisation(g *statuspb.ShareGroup) float64 {
	if g.ConsumerCount == 0 {
		return 0
	}
	return min(max(1-g.Measure.Rate(statuspb.Saturated)/float64(time.Second), 0), 1)
}

// NewMessageStats returns the counters and rates of a measurement, under RabbitMQ's names.
func NewMessageStats(m *statuspb.Measure) (s api.MessageStats) {
	s.Publish, s.PublishDetails = Counter(m, statuspb.Published)
	s.Deliver, s.DeliverDetails = Counter(m, statuspb.Delivered)
	s.DeliverGet, s.DeliverGetDetails = Counter(m, statuspb.Delivered)
	s.Redeliver, s.RedeliverDetails = Counter(m, statuspb.Redelivered)
	s.Reject, s.RejectDetails = Counter(m, statuspb.Rejected)

	settled, settledDetails := Counter(m, statuspb.Settled)
	s.Ack = max(settled-s.Reject, 0)
	s.AckDetails = api.Rate{Rate: max(settledDetails.Rate-s.RejectDetails.Rate, 0), Unknown: settledDetails.Unknown && s.Ack > 0}
	return s
}

// NewDepth returns the numbers of ready, unacknowledged and delayed messages in a measurement.
func NewDepth(m *statuspb.Measure) (d api.Depth) {
	d.MessagesReady, d.MessagesReadyDetails = Counter(m, statuspb.Ready)
	d.MessagesUnacknowledged, d.MessagesUnacknowledgedDetails = Counter(m, statuspb.Unacked)
	d.MessagesDelayed = m.Count(statuspb.Delayed)
	d.Messages = d.MessagesReady + d.MessagesUnacknowledged + d.MessagesDelayed
	d.MessagesDetails = api.Rate{
		Rate: d.MessagesReadyDetails.Rate + d.MessagesUnacknowledgedDetails.Rate + m.Rate(statuspb.Delayed),
	}
	return d
}
