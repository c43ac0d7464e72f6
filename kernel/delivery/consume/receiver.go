package consume

import (
	"sync"

	"github.com/trivium-mq/trivium/kernel"
)

// countingReceiver counts and paces the deliveries to a Receiver.
type countingReceiver struct {
	kernel.Receiver
	counters *kernel.TrafficCounters
	settles  bool // records are settled on delivery
	pacer    pacer

	mu   sync.Mutex // held while Ended is called
	over bool       // Ended is not called any more
}

// Ended implements kernel.Receiver: the first reason counts.
func (t *countingReceiver) Ended(reason error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.over {
		t.over = true
		t.Receiver.Ended(reason)
	}
}

// close records that the consumer has left. t may be nil.
func (t *countingReceiver) close() {
	if t != nil {
		t.mu.Lock()
		t.over = true
		t.mu.Unlock()
	}
}

// Deliver implements kernel.Receiver.
func (t *countingReceiver) Deliver(batch []kernel.Delivery) {
	t.counters.Delivered(batch, t.settles)
	t.pacer.delivered(batch)
	t.Receiver.Deliver(batch)
}

// Admit implements kernel.FlowController.
func (t *countingReceiver) Admit(records, bytes int) bool {
	a, ok := t.Receiver.(kernel.FlowController)
	return !ok || a.Admit(records, bytes)
}

// Bound implements kernel.QoS2Receiver.
func (t *countingReceiver) Bound(packetIDs []uint16, err error) {
	if to, ok := t.Receiver.(kernel.QoS2Receiver); ok {
		to.Bound(packetIDs, err)
	}
}

// Received implements kernel.QoS2Receiver.
func (t *countingReceiver) Received(packetIDs []uint16, err error) {
	if to, ok := t.Receiver.(kernel.QoS2Receiver); ok {
		to.Received(packetIDs, err)
	}
}

// countingHolder is a countingReceiver for a kernel.Holder.
type countingHolder struct {
	*countingReceiver
	holder kernel.Holder
}

// Lost implements kernel.Holder.
func (h countingHolder) Lost(records []kernel.RecordID) { h.holder.Lost(records) }
