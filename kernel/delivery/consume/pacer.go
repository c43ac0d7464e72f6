package consume

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/delivery/quota"
)

// pacer withholds the credit of a consumer while its consume rate is exceeded, so that records stay
// in the log. It is safe for concurrent use. Changes of credit add up in any order, so it passes them
// on without holding its lock.
type pacer struct {
	meter    *quota.Meter
	consumer datagroup.Consumer // set before the first credit
	given    atomic.Int64       // unused credit that consumer has

	mu       sync.Mutex
	paused   bool
	withheld int
}

// credit implements datagroup.Consumer.Credit.
func (p *pacer) credit(n int) {
	p.mu.Lock()
	paused := p.paused || n > 0 && p.pauseLocked()
	if paused {
		p.withheld += n
		n = min(p.withheld, 0)
		p.withheld -= n
	}
	p.mu.Unlock()
	p.give(n)
}

func (p *pacer) give(n int) {
	if n != 0 {
		p.given.Add(int64(n))
		p.consumer.Credit(n)
	}
}

// pauseLocked starts a pause if a rate is exceeded, and reports whether it has.
func (p *pacer) pauseLocked() bool {
	pause := p.meter.Pause()
	p.paused = pause > 0
	if p.paused {
		time.AfterFunc(pause, p.resume)
	}
	return p.paused
}

func (p *pacer) resume() {
	n := 0
	p.mu.Lock()
	if !p.pauseLocked() {
		n, p.withheld = p.withheld, 0
	}
	p.mu.Unlock()
	p.give(n)
}

// delivered charges a batch that has used credit, and takes back the rest if a rate is exceeded.
func (p *pacer) delivered(batch []kernel.Delivery) {
	p.given.Add(-int64(len(batch)))
	if charge(p.meter, batch) == 0 {
		return
	}
	n := 0
	p.mu.Lock()
	if p.paused || p.pauseLocked() {
		n = int(max(p.given.Load(), 0))
		p.withheld += n
	}
	p.mu.Unlock()
	p.give(-n)
}

// charge is quota.Meter.Charge for the records of a batch.
func charge(m *quota.Meter, batch []kernel.Delivery) time.Duration {
	if !m.Active() {
		return 0
	}
	bytes := 0
	for i := range batch {
		bytes += batch[i].Record.Size
	}
	return m.Charge(bytes)
}
