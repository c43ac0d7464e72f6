package consume

import (
	"math"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// pacer enforces the consume rate by withholding credit from a consumer, so that the records stay in the log. It passes
// on at most one second's worth of credit, and none while the rate is exceeded.
//
// A pacer is safe for concurrent use. Changes of credit add up in any order, so they are passed on without holding mu.
type pacer struct {
	meter    *quota.Meter
	consumer datagroup.Consumer // set before the first credit

	mu       sync.Mutex
	given    int  // unused credit that consumer has
	withheld int  // the rest of the unused credit
	size     int  // average bytes per record of the last metered batch, or 0
	paused   bool // a timer will call resume
}

// credit implements datagroup.Consumer.Credit.
func (p *pacer) credit(n int) {
	p.mu.Lock()
	p.withheld += n
	p.unlock()
}

// delivered charges a delivered batch to the meter, and deducts its records from the consumer's credit.
func (p *pacer) delivered(batch []kernel.Delivery) {
	bytes := charge(p.meter, batch)
	p.mu.Lock()
	p.given -= len(batch)
	if bytes > 0 {
		p.size = bytes / len(batch)
	}
	p.unlock()
}

func (p *pacer) resume() {
	p.mu.Lock()
	p.paused = false
	p.unlock()
}

// unlock releases mu and gives the consumer the credit that it should have.
func (p *pacer) unlock() {
	n := p.withheld
	if unused := p.given + p.withheld; unused > 0 && p.meter.Active() {
		n = min(unused, p.allowed()) - p.given
	}
	p.given += n
	p.withheld -= n
	p.mu.Unlock()
	if n != 0 {
		p.consumer.Credit(n)
	}
}

// allowed returns the most credit that the rate allows now. The caller holds mu.
func (p *pacer) allowed() int {
	if p.paused {
		return 0
	}

	rate := p.meter.Cap(math.MaxInt)
	if rate == math.MaxInt {
		return rate
	}
	if pause := p.meter.Pause(); pause > 0 {
		p.paused = true
		time.AfterFunc(pause, p.resume)
		return 0
	}
	if p.size == 0 {
		return 1
	}
	return max(rate/p.size, 1)
}

// charge counts a batch towards the consume rate. It returns the bytes, or 0 if no rate exists.
func charge(m *quota.Meter, batch []kernel.Delivery) (bytes int) {
	if !m.Active() {
		return 0
	}
	for i := range batch {
		bytes += batch[i].Record.Size
	}
	m.Charge(bytes)
	return bytes
}
