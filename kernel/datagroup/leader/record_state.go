package leader

import (
	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/store"
	"github.com/trivium-mq/trivium/sharegroup"
)

// RecordState is the state of a record in a share group, or for one of its stream or replay consumers.
type RecordState struct {
	sharegroup.RecordDetail
	// Replay is set for a stream or replay consumer. For such a consumer, a record counts as settled once the consumer
	// has read past it.
	Replay bool
	// Connection and Tag identify that consumer, or the one that holds the record. Connection is 0
	// if there is none.
	Connection kernel.ConnectionID
	Tag        string
	Pull       bool
}

// RecordStates returns a list of states for each of the given offsets of a partition. The first is the record's state in
// the share group. The others are its states for up to maxReplays stream and replay consumers. It waits for the store's
// shard once.
func (l *Leader) RecordStates(id store.ShareGroupID, partition int32, offsets []int64, maxReplays int) [][]RecordState {
	details := l.store.Details(id, partition, offsets, kernel.Millis())
	// The store names the holder of a record only by its store.Consumer. The connection and the tag are in
	// the leader's consumer, which the loop below finds.
	holders := make(map[*store.Consumer]*consumer)
	for _, d := range details {
		holders[d.Consumer] = nil
	}
	var readers []*replayReader
	l.mu.Lock()
	g := l.groups[id]
	if g != nil {
		for c := range g.consumers {
			if _, holds := holders[c.Consumer]; holds {
				holders[c.Consumer] = c
			}
		}
		for r := range g.readers {
			if len(readers) < maxReplays {
				readers = append(readers, r)
			}
		}
	}
	l.mu.Unlock()

	states := make([][]RecordState, len(offsets))
	for i, d := range details {
		s := RecordState{RecordDetail: d.RecordDetail}
		if c := holders[d.Consumer]; c != nil {
			s.Connection = c.req.Connection
			s.Tag = c.req.Options.Tag
			s.Pull = c.req.Options.Pull
		}
		states[i] = append(states[i], s)
	}
	// A replay consumer does not use the share group's window, so its own floor gives the state.
	for _, r := range readers {
		for _, p := range r.progress() {
			if p.Partition != partition {
				continue
			}
			for i, offset := range offsets {
				s := RecordState{Replay: true, Connection: r.req.Connection, Tag: r.req.Options.Tag}
				s.State = sharegroup.RecordReady
				if offset < p.Floor {
					s.State = sharegroup.RecordSettled
				}
				states[i] = append(states[i], s)
			}
		}
	}
	return states
}
