package datagroup

import (
	"context"
	"slices"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/invariants"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

// A stream sends each Targets only once, under a number called its slot. Later appends name just the slot. maxSlots and
// maxSlotPartitions bound the slots of a stream and the total of their partitions.
const (
	maxSlots          = 4096
	maxSlotPartitions = 1 << 18
)

// appendConn carries an append stream to a leader, on another node or on this one.
type appendConn interface {
	Send(*datagrouppb.AppendBatch) error
	Recv() (*datagrouppb.AppendOutcomes, error)
}

// appendStream is the client's side of an append stream.
type appendStream struct {
	*group
	conn   appendConn
	cancel context.CancelFunc
	local  *server // nil unless this node leads

	// Only run uses these.
	slots      map[*Targets]uint32
	partitions int // in slots
	packer     appendPacker
	topics     []kernel.TopicID // for packer: the first topic of each append in the last result of next

	// group.mu guards these.
	answered bool  // an append has got its final outcome
	pressure error // set if the leader has ended the stream for lack of disk space or memory
}

// openAppends opens a stream to the leader. local is the leader's server if this node leads, and otherwise nil. The
// leader first reports which of the appends in doubt were applied. The others are then sent again, with new numbers.
func (g *group) openAppends(local *server) (*appendStream, error) {
	if !g.collect() {
		return nil, g.errNoLeader()
	}

	g.mu.Lock()
	hello := &datagrouppb.AppendBatch{Client: g.client.id, Floor: g.queue.base, First: g.queue.base + uint64(g.queue.sent)}
	g.mu.Unlock()

	ctx, cancel := context.WithCancel(g.client.ctx)
	defer time.AfterFunc(openTimeout, cancel).Stop()

	s := &appendStream{group: g, cancel: cancel, local: local, slots: make(map[*Targets]uint32)}
	if local == nil {
		s.packer.packer = g.client.cfg.Packer
	}

	var recalled *datagrouppb.AppendOutcomes
	var err error
	if local != nil {
		s.conn, recalled, err = local.openAppends(ctx, hello)
	} else if s.conn, err = g.streams().Append(ctx); err == nil {
		_ = s.conn.Send(hello) // Recv gets the cause
		recalled, err = s.conn.Recv()
	}

	if err != nil {
		cancel()
		return nil, rpc.Error(err)
	}

	g.mu.Lock()
	list := s.record(recalled, func(error) bool { return false }, nil)
	g.queue.unsend()
	g.mu.Unlock()

	g.report(list)
	g.failBrokenSequences()
	g.reroute()
	return s, nil
}

// run sends appends until the stream ends, and returns why. The appends that may have been applied
// and have no final outcome then stay in doubt.
func (s *appendStream) run() error {
	defer s.cancel()
	ended := make(chan error, 1)
	go func() { ended <- s.receive() }()

	for sendErr := error(nil); ; {
		located := s.client.cfg.Router.Changed()
		if batch := s.next(sendErr == nil); batch != nil {
			if s.packer.packer != nil {
				s.packer.pack(batch, s.topics)
			}
			sendErr = s.conn.Send(batch) // receive gets the cause
			continue
		}

		if s.local != nil && s.localIsNeedless() {
			s.cancel()
		}
		select {
		case <-s.queue.wake:
		case <-located:
		case err := <-ended:
			s.resolve(err)
			if s.pressure != nil {
				s.failQueued(s.pressure, func(e *entry) bool { return e.failFast })
				s.beginReserveTurn()
			}
			return err
		}
	}
}

// localIsNeedless reports whether a stream to this node's leader should end: another node leads and
// knows the outcomes sooner, or appends can be direct calls. The router ends the other streams.
func (s *appendStream) localIsNeedless() bool {
	if node, local, _ := s.client.cfg.Router.Locate(s.loc); node != "" && !local && s.local.link.ctx.Err() != nil {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.queue.entries) == 0 && s.local.group.Alone()
}

// next numbers a batch of appends and returns it. It returns nil if no append is unsent or if open is false.
func (s *appendStream) next(open bool) *datagrouppb.AppendBatch {
	s.mu.Lock()
	defer s.mu.Unlock()

	q := &s.queue
	unsent, size := q.sendable(), 0
	if !open || len(unsent) == 0 {
		return nil
	}

	if invariants.Enabled {
		s.checkSendable()
	}
	batch := make([]*datagrouppb.Append, 0, min(len(unsent), batchBytes/entryOverhead))
	s.topics = s.topics[:0]
	for _, e := range unsent {
		if size >= batchBytes || e.process != unsent[0].process { // the leader checks one process per batch
			break
		}

		size += e.size
		e.msg.Slot, e.msg.Targets = s.slots[e.targets], nil
		if e.targets != nil && e.msg.Slot == 0 {
			if len(s.slots) == maxSlots || s.partitions > maxSlotPartitions {
				clear(s.slots)
				s.partitions = 0
			}
			e.msg.Slot, e.msg.Targets = uint32(len(s.slots)+1), encodeTargets(e.targets)
			s.slots[e.targets] = e.msg.Slot
			s.partitions += len(e.targets.Partitions)
			size += len(e.targets.Partitions) * 2 * len(kernel.TopicID{})
		}
		batch = append(batch, &e.msg)
		if s.packer.packer != nil {
			s.topics = append(s.topics, e.targets.firstTopic())
		}
	}
	q.sent += len(batch)
	return &datagrouppb.AppendBatch{Appends: batch, Floor: q.base, Process: unsent[0].process}
}

// receive reports outcomes until the stream ends.
func (s *appendStream) receive() error {
	var list []*entry
	for {
		msg, err := s.conn.Recv()
		if err != nil {
			return rpc.Error(err)
		}

		s.mu.Lock()
		list = s.record(msg, endsStream, list[:0])
		empty := len(s.queue.entries) == 0
		s.mu.Unlock()

		s.report(list)
		clear(list)
		if empty && s.local != nil && s.local.group.Alone() {
			wakeup.Signal(s.queue.wake)
		}
	}
}

// record stores outcomes in their entries, and appends the entries that are complete to list. If again returns true for
// an error, the entry stays incomplete so that it can be sent again. The caller holds mu.
func (s *appendStream) record(msg *datagrouppb.AppendOutcomes, again func(error) bool, list []*entry) []*entry {
	q := &s.queue
	for _, run := range msg.Runs {
		res := kernel.Result{Offset: run.Offset, Err: run.Error.Err(), Unmatched: run.Unmatched}
		repeat := again(res.Err)
		if repeat && underPressure(res.Err) {
			s.pressure = res.Err
		}

		first := run.First - q.base
		for i := first; i < first+uint64(run.Count) && i < uint64(q.sent); i++ {
			if e := q.entries[i]; repeat {
				e.result = res
			} else if !e.complete {
				q.finish(e, res)
				list = append(list, e)
			}
			if res.Offset >= 0 {
				res.Offset++
			}
		}
	}

	s.answered = s.answered || len(list) > 0
	q.trim()
	return list
}

// resolve notes that the stream has ended with cause. If the leader has said that it applied none of the remaining
// appends, as in a planned leader change, they become unsent at once, and the next leader need not be asked about them.
func (s *appendStream) resolve(cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := &s.queue
	inDoubt := slices.ContainsFunc(q.entries[:q.sent], func(e *entry) bool {
		if e.result.Err == nil {
			return !e.complete && cause != rpc.ErrNotLeader
		}
		return !e.complete && kernel.CodeOf(e.result.Err) == kernel.CodeUnknown
	})
	if !inDoubt {
		q.unsend()
	}
}
