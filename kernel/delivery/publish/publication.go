package publish

import "time"

// publication is one call of a Publisher: its options, and what the steps of the call tell each other. It lives on the
// stack of that call, so nothing of it reaches the next publish.
type publication struct {
	Options
	append appendOptions // of all its appends

	generation  uint64 // in transient.Service.Retains, if Retain is set
	joined      bool   // a joint has taken over the generation
	retry       bool   // see checkRetry
	usesReserve bool   // see admitToTopic
}

// begin initializes pub, which must be zero. It must precede routing; see transient.Barrier. If opt.Retain is set, the
// caller must call end.
func (p *Publisher) begin(pub *publication, opt *Options) {
	pub.Options = *opt
	pub.Burst = p.burstOf(opt)
	pub.append.burst = pub.Burst
	pub.append.waiter = opt.Waiter
	pub.append.failFast = p.failFast || opt.Unconfirmed
	pub.append.unconfirmed = opt.Unconfirmed && p.Settled()
	pub.append.ordered = opt.Ordered
	if opt.Sporadic {
		pub.append.uncounted = p.s.sporadic.of(p.tenant)
		pub.append.more = pub.append.uncounted.high(time.Now())
	}

	if opt.Retain {
		pub.generation = p.s.cfg.Transient.Retains.Begin()
	}
}

// end ends the generation of a retained publish, unless its joint will do so after the appends.
func (p *Publisher) end(pub *publication) {
	if pub.Retain && !pub.joined {
		p.s.cfg.Transient.Retains.End(pub.generation)
	}
}

// unmatched reports whether the publish counts as matching nothing: it has no destination other than exchange
// logs, is not retained, and is not already counted as skipped or withheld.
func (pub *publication) unmatched(route *resolvedRoute) bool {
	return route.matched == 0 && !pub.Retain && !route.skips()
}
