package admin

import (
	"time"

	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
)

// rate is the "_details" object of a counter.
type rate struct {
	Rate float64 `json:"rate"`
}

// counter returns a count of m, which may be nil, with its rate.
func counter(m *statuspb.Measure, c statuspb.Counter) (int64, rate) {
	return m.Count(c), rate{m.Rate(c)}
}

// utilisation returns the fraction of time in which a queue's consumers could take more
// messages. As in RabbitMQ, it is 0 without consumers.
func utilisation(g *statuspb.ShareGroup) float64 {
	if g.ConsumerCount == 0 {
		return 0
	}
	return min(max(1-g.Measure.Rate(statuspb.Saturated)/float64(time.Second), 0), 1)
}

// messageStats holds the message counters of a queue or of a set of queues.
type messageStats struct {
	Publish           int64 `json:"publish"`
	PublishDetails    rate  `json:"publish_details"`
	Deliver           int64 `json:"deliver"`
	DeliverDetails    rate  `json:"deliver_details"`
	DeliverGet        int64 `json:"deliver_get"`
	DeliverGetDetails rate  `json:"deliver_get_details"`
	Redeliver         int64 `json:"redeliver"`
	RedeliverDetails  rate  `json:"redeliver_details"`
	Ack               int64 `json:"ack"`
	AckDetails        rate  `json:"ack_details"`
}

func newMessageStats(m *statuspb.Measure) (s messageStats) {
	s.Publish, s.PublishDetails = counter(m, statuspb.Published)
	s.Deliver, s.DeliverDetails = counter(m, statuspb.Delivered)
	s.DeliverGet, s.DeliverGetDetails = counter(m, statuspb.Delivered)
	s.Redeliver, s.RedeliverDetails = counter(m, statuspb.Redelivered)
	s.Ack, s.AckDetails = counter(m, statuspb.Settled)
	return s
}

// depth holds the message counts of a queue or of a set of queues.
type depth struct {
	Messages                      int64 `json:"messages"`
	MessagesDetails               rate  `json:"messages_details"`
	MessagesReady                 int64 `json:"messages_ready"`
	MessagesReadyDetails          rate  `json:"messages_ready_details"`
	MessagesUnacknowledged        int64 `json:"messages_unacknowledged"`
	MessagesUnacknowledgedDetails rate  `json:"messages_unacknowledged_details"`
	MessagesDelayed               int64 `json:"messages_delayed"`
}

func newDepth(m *statuspb.Measure) (d depth) {
	d.MessagesReady, d.MessagesReadyDetails = counter(m, statuspb.Ready)
	d.MessagesUnacknowledged, d.MessagesUnacknowledgedDetails = counter(m, statuspb.Unacked)
	d.MessagesDelayed = m.Count(statuspb.Delayed)
	d.Messages = d.MessagesReady + d.MessagesUnacknowledged + d.MessagesDelayed
	d.MessagesDetails = rate{d.MessagesReadyDetails.Rate + d.MessagesUnacknowledgedDetails.Rate + m.Rate(statuspb.Delayed)}
	return d
}
