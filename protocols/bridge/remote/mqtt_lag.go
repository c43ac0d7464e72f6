package remote

import (
	"sync"
	"time"
)

const (
	// smallestWindow is the lowest default limit on unacknowledged messages among common brokers: RabbitMQ's mqtt.prefetch.
	smallestWindow = 10
	// refillTime is how long a broker with a backlog may take to fill the window, after a connect or acknowledgements.
	refillTime = time.Second
)

// mqttLag estimates the lag of an MQTT source. MQTT does not report how many messages wait in a session. But a broker
// queues messages only while its window of unacknowledged ones is full (MQTT 5 section 4.9), unless the link is
// saturated. So the lag is unknown while the window may be full, and otherwise consists of the unsettled messages.
// A broker that is set to a smaller window keeps a slow shovel busy most of the time. So the lag is 0 only once the
// shovel has been idle for as long as it was busy, up to refillTime. It is safe for concurrent use.
type mqttLag struct {
	window int

	mu        sync.Mutex
	unsettled int
	lastFull  time.Time // the latest time at which the window may have been full
	busySince time.Time // when unsettled last rose from 0
	emptyAt   time.Time // from when an idle source has no backlog
}

func newMQTTLag(prefetchCount int) *mqttLag {
	return &mqttLag{window: min(prefetchCount, smallestWindow), lastFull: time.Now()}
}

func (l *mqttLag) arrive() {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.unsettled == 0 {
		l.busySince = time.Now()
	}
	l.unsettled++
}

func (l *mqttLag) settle(count int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	now := time.Now()
	if l.unsettled >= l.window {
		l.lastFull = now
	}
	l.emptyAt = now.Add(min(now.Sub(l.busySince), refillTime))
	l.unsettled -= count
}

// estimate returns the number of messages that wait, or -1 if that is unknown.
func (l *mqttLag) estimate() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	mayBeFull := l.unsettled >= l.window || time.Since(l.lastFull) < refillTime
	mayRefill := l.unsettled == 0 && time.Now().Before(l.emptyAt)
	if mayBeFull || mayRefill {
		return -1
	}
	return int64(l.unsettled)
}
