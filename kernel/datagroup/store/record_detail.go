package store

import (
	"github.com/trivium-mq/trivium/sharegroup"
)

// RecordDetail is the state of a record in a share group.
type RecordDetail struct {
	sharegroup.RecordDetail
	Consumer *Consumer // that holds the record; may be nil
}

// Details returns the state of each offset of a partition in a share group, at now in Unix
// milliseconds. It returns nil if the group or partition does not exist. It waits for the shard.
func (rep *Replica) Details(id ShareGroupID, partition int32, offsets []int64, now int64) (details []RecordDetail) {
	sg := rep.shareGroup(id)
	if sg == nil {
		return nil
	}

	sg.topic.shard.call(func() {
		for _, w := range sg.windows {
			if sg.gone || w.part.Index != partition {
				continue
			}
			for _, offset := range offsets {
				d := RecordDetail{RecordDetail: w.Detail(offset, now)}
				if d.Held {
					d.Consumer = sg.consumers[d.Holder]
				}
				details = append(details, d)
			}
		}
	})
	return details
}

// AppendTime returns when the record at offset was appended, in Unix milliseconds, or 0 if the
// partition has no record from there on. It waits for records in the object store.
func (p *Partition) AppendTime(offset int64) (time int64, err error) {
	err = awaitLoaded(func() (err error) {
		time, err = p.p.Log.AppendTime(offset)
		return err
	})
	return time, p.translate(err)
}

// AppendedSince returns the first offset that was appended at or after a time in Unix milliseconds,
// or the end of the partition. It waits for records in the object store.
func (p *Partition) AppendedSince(time int64) (offset int64, err error) {
	err = awaitLoaded(func() error {
		b, err := p.p.topic.shard.arrivals.boundary(&p.p.Partition, time)
		offset = b.Offset
		return err
	})
	return offset, p.translate(err)
}
