package store

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/storage/log"
)

// KeptHistory describes settled records that stay far beyond the retention because of an unsettled record.
type KeptHistory struct {
	Record kernel.RecordID // the oldest unsettled record
	Bytes  int64           // an estimate of the settled records, before compression
	// Compacted is set if the topic has key compaction, and Uploaded if most of the records are in the object store.
	// Neither kind is rewritten. Otherwise the rewrite has failed, lacks room, or would copy too much.
	Compacted, Uploaded bool

	group ShareGroupID
}

// maxUnreportedHistory is the most bytes that are never worth a report, whatever the size of the segments.
const maxUnreportedHistory = 64 << 20

// report records what remains of a partition at the end of a round, for the storage quota and for Obstacles.
func (r rewriter) report(p *partition, view *stuckView, survey log.Survey) {
	kept := KeptHistory{Compacted: view.retention.Compaction.Enabled}
	end := survey.End
	if kept.Compacted {
		end = view.limit
	}

	least := max(min(2*r.g.limits.FlushBytes, maxUnreportedHistory), view.retention.Bytes)
	p.topic.shard.call(func() {
		p.stuck.examined = max(p.stuck.examined, survey.End)
		p.stuck.measuredEnd = max(p.stuck.measuredEnd, view.limit)
		p.stuck.measured = view.measured
		if p.stuck.generation != view.generation {
			return
		}

		floor, _ := p.settledRange()
		if floor >= end || p.Log.Bytes() < least {
			p.kept.Store(nil)
			return
		}

		settled := p.settledIn(floor, end)
		uploaded := int64(float64(survey.Remote) * settled.fraction)
		kept.Bytes = survey.Dead + uploaded
		kept.Uploaded = uploaded > survey.Dead
		isMostlySettled := 3*kept.Bytes >= 2*survey.Bytes
		if kept.Compacted {
			kept.Bytes = settled.bytes(p)
			isMostlySettled = 3*settled.fraction >= 2
		}
		if kept.Bytes < least || !isMostlySettled {
			p.kept.Store(nil)
			return
		}

		kept.Record = kernel.RecordID{Partition: p.Index, Offset: floor}
		for sg, w := range p.holders() {
			if w.AckFloor() == floor {
				kept.group = sg.ID
			}
		}
		p.kept.Store(&kept)
	})
}

// keptHistory returns the largest history that an unsettled record of the group keeps, or nil. It is safe for
// concurrent use.
func (sg *shareGroup) keptHistory() (largest *KeptHistory) {
	windows := sg.stat.windows.Load()
	if windows == nil {
		return nil
	}

	for _, w := range *windows {
		kept := w.part.kept.Load()
		if kept == nil || kept.group != sg.ID {
			continue
		}

		isCurrent := kept.Record.Offset == w.stat.floor.Load() && w.part.Log.Bytes() >= kept.Bytes/2
		if isCurrent && (largest == nil || kept.Bytes > largest.Bytes) {
			largest = kept
		}
	}
	return largest
}
