package store

import "github.com/trivium-mq/trivium/kernel"

// countEvictions sets Restores and Evictions. It runs on the shard, and reads no record. So where the size or the own
// TTL of a record decides, it can give only an upper bound.
func (p *RewindPlan) countEvictions() {
	sg := p.share
	var length, storedBytes, expired, mayExpire int64
	for _, w := range sg.windows {
		from := p.offsets[w.part.Index]
		part := &Partition{w.part}
		messages := part.Messages(from)
		unsettled := w.Unsettled(w.part.visibleEnd()) - w.Unsettled(from)

		length += messages
		storedBytes += w.part.Log.BytesFrom(from)
		p.Restores += max(messages-unsettled, 0)
		expired += sg.expiredFrom(w, from)
		if !sg.limits.KeepExpired {
			mayExpire += max(messages-part.Messages(w.part.trim.expiring), 0)
		}
	}
	if p.Restores == 0 || sg.limits.Stream {
		return
	}

	// Both a length limit and a TTL take the oldest records, so their counts overlap.
	p.Evictions = expired
	dropsHead := sg.limits.Overflow == kernel.DropHead
	if dropsHead && sg.limits.MaxLength >= 0 && length-sg.limits.MaxLength > expired {
		p.Evictions = length - sg.limits.MaxLength
		p.IsEvictionsBound = sg.stat.consumers.Load() > 0 // they get as many as they have room for
	}

	if dropsHead && sg.limits.MaxBytes >= 0 && storedBytes > sg.limits.MaxBytes {
		mayExpire = length
	}
	if bound := min(mayExpire, p.Restores); bound > p.Evictions {
		p.Evictions = bound
		p.IsEvictionsBound = true
	}
}

// expiredFrom returns the number of messages from an offset on that are older than the group's TTL.
func (sg *shareGroup) expiredFrom(w *window, from int64) (expired int64) {
	s := sg.topic.shard
	part := &Partition{w.part}
	for end := w.part.visibleEnd(); from < end; {
		ttl, ttlEnd := sg.ttlAt(w, from)
		if ttl >= 0 {
			cutoff := s.restores.Cutoff(s.clock.wall() - ttl.Milliseconds())
			below := min(s.arrivals.before(&w.part.Partition, cutoff), ttlEnd)
			expired += max(part.Messages(from)-part.Messages(below), 0)
		}
		from = ttlEnd
	}
	return expired
}
