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
// It is safe for concurrent use.
type mqttLag struct {
	window int

	mu        sync.Mutex
	unsettled int
	lastFull  time.Time // the latest time at which the window may have been full
}

func newMQTTLag(prefetchCount int) *mqttLag {
	return &mqttLag{window: min(prefetchCount, smallestWindow), lastFull: time.Now()}
}

func (l *mqttLag) arrive() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unsettled++
}

func (l *mqttLag) settle(count int) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.unsettled >= l.window {
		l.lastFull = time.Now()
	}
	l.unsettled -= count
}

// estimate returns the number of messages that wait, or -1 if that is unknown.
func (l *mqttLag) estimate() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.unsettled >= l.window || time.Since(l.lastFull) < refillTime {
		return -1
	}
	return int64(l.unsettled)
}
