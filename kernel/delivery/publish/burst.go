package publish

import "github.com/trivium-mq/trivium/kernel"

// A publish of a kernel.Burst defers four kinds of work. The data groups defer the start of their commits, and the
// subscribers the start of their writes. The publisher itself defers its counts, and the Flush of its Completion.
//
// Each step of a publish that is about to wait ends the burst first. Two kinds of publish take no part in a burst at all,
// because they can wait in too many places: those that retain a message, and those whose permissions are decided by
// another service.

// deferredWork is what a Publisher has left for the end of a burst. It implements kernel.Deferrer.
type deferredWork struct {
	isListed bool // the burst will call BurstEnded
	sink     *sink
	counters *kernel.TrafficCounters

	records, bytes int
	exchange       *exchangeCounters
	in, out        int // of exchange
}

// burstOf returns the burst in which a publish takes part, or nil.
func (p *Publisher) burstOf(opt *Options) *kernel.Burst {
	isFirst := !p.deferred.isListed
	if opt.Burst != nil && (opt.Retain || (isFirst && p.client.Rights().Delegated())) {
		opt.Burst.End()
		return nil
	}
	return opt.Burst
}

// admit is Service.admit for a publish that may be part of a burst.
func (p *Publisher) admit(pub *publication) error {
	if p.s.mayRoute() {
		return p.s.checkAlarms()
	}
	pub.Burst.End()
	return p.s.admit(p.stop)
}

// countReceived counts a published record with a payload of size bytes. In a burst, it also makes sure that the sink is
// flushed at the end.
func (p *Publisher) countReceived(b *kernel.Burst, size int) {
	if b == nil {
		p.counters.Received(1, size)
		return
	}

	d := p.deferTo(b)
	d.records++
	d.bytes += size
}

// countRouted counts a publish to an exchange that has had some matches.
func (p *Publisher) countRouted(b *kernel.Burst, exchange *exchangeCounters, matched int) {
	if b == nil {
		exchange.add(1, matched)
		return
	}

	d := p.deferTo(b)
	if d.exchange != exchange {
		d.countExchange()
		d.exchange = exchange
	}
	d.in++
	d.out += matched
}

func (p *Publisher) deferTo(b *kernel.Burst) *deferredWork {
	d := &p.deferred
	if !d.isListed {
		d.isListed = true
		d.sink = p.sink
		d.counters = p.counters
		b.Defer(d)
	}
	return d
}

func (d *deferredWork) countExchange() {
	if d.in > 0 {
		d.exchange.add(d.in, d.out)
		d.in, d.out = 0, 0
	}
}

// BurstEnded implements kernel.Deferrer.
func (d *deferredWork) BurstEnded(*kernel.Burst) {
	d.counters.Received(d.records, d.bytes)
	d.countExchange()
	d.sink.Flush()
	*d = deferredWork{}
}
