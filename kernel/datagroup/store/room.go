package store

// Room describes how full a share group is, as its length limits measure that.
type Room struct {
	// MaxRecords and MaxBytes are the limits. A negative one does not apply.
	MaxRecords, MaxBytes int64
	// Records and Bytes count against the limits. Bytes is 0 without its limit.
	Records, Bytes int64
	// Held and HeldBytes are the records that consumers hold, except for one. They count against the limits again if they
	// are returned. HeldBytes is 0 without its limit.
	Held, HeldBytes int64
	// HasConsumers is also set if the group has consumers that pull, or if those of an earlier leader may yet rejoin.
	HasConsumers bool
	// Dropped is the number of records that the limits have dropped or dead-lettered in this term.
	Dropped int64
}

// Room returns how full a share group is. It includes all completed publishes. Errors are those of Available.
func (rep *Replica) Room(id ShareGroupID) (r Room, err error) {
	err = rep.withLeadingGroup(id, func(s *shard, sg *shareGroup) {
		s.markChanged(sg)
		if sg.enforced {
			s.enforceLimits(sg)
		}

		r = Room{MaxRecords: sg.limits.MaxLength, MaxBytes: sg.limits.MaxBytes, Records: sg.length(), Dropped: sg.dropped}
		if r.MaxBytes >= 0 {
			r.Bytes = sg.lengthBytes()
		}
		for _, w := range sg.windows {
			end := w.part.Log.End()
			r.Records += max(end-w.accountedEnd(), 0)
			if r.MaxBytes >= 0 {
				r.Bytes += w.bytesAhead(end)
			}
		}

		r.Held, r.HeldBytes = sg.heldBeyondOne()

		info, _ := s.shareGroupInfo(sg.ID)
		r.HasConsumers = len(sg.consumers) > 0 || (s.claims.open && len(info.Holders) > 0)
	})
	return r, err
}

// heldBeyondOne returns Room.Held and Room.HeldBytes.
func (sg *shareGroup) heldBeyondOne() (records, bytes int64) {
	records = max(sg.counts().Held-1, 0)
	if records == 0 || sg.limits.MaxBytes < 0 {
		return records, 0
	}

	var offsets []int64
	var largest int64
	for _, w := range sg.windows {
		for id := range sg.consumers {
			offsets = w.HeldBy(offsets[:0], id)
			for _, offset := range offsets {
				size := w.measured(w.known).size(offset, offset)
				bytes += size
				largest = max(largest, size)
			}
		}
	}
	return records, bytes - largest
}
