package datagroup

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	"github.com/trivium-mq/trivium/storage/record"
)

// entryOverhead is about how much memory a queued append or an event takes besides its data.
const entryOverhead = 256

var builders = sync.Pool{New: func() any { return new(record.Builder) }}

// encodeAppend copies a into msg, except for its targets, and returns about how much memory the copy takes.
func encodeAppend(msg *datagrouppb.Append, a *Append) (size int) {
	msg.Batch, msg.More = bytes.Clone(a.Batch), a.More
	var short [128]byte
	names := AppendNames(short[:0], a.Names)
	size = entryOverhead + len(a.Batch) + len(names)
	if a.Record != nil {
		b := builders.Get().(*record.Builder)
		b.Reset()
		b.Append(a.Record)
		msg.Record = b.Bytes()
		// A small record is copied out, in one allocation with the names, so that the builder can be reused.
		// A large record keeps the builder's buffer, which saves the copy.
		if len(msg.Record) <= kernel.LargeDelivery {
			n := len(msg.Record)
			both := append(append(make([]byte, 0, n+len(names)), msg.Record...), names...)
			msg.Record, msg.Names = both[:n:n], both[n:]
			builders.Put(b)
		}
		size += len(msg.Record)
	}

	if len(msg.Names) < len(names) {
		msg.Names = append([]byte(nil), names...)
	}
	for i := range a.Forward {
		msg.Forward = append(msg.Forward, a.Forward[i][:])
		size += len(a.Forward[i])
	}

	msg.FirstSequence = uint32(a.FirstSequence)
	if t := &a.Transaction; t.Number != 0 {
		msg.TransactionNumber = t.Number
		msg.TransactionalId = []byte(t.ID)
		size += len(t.ID)
	}
	if k := a.Key; k != (kernel.IdempotencyKey{}) {
		msg.Key = &datagrouppb.IdempotencyKey{
			Session:      []byte(k.Session),
			PacketId:     uint32(k.PacketID),
			Part:         uint32(k.Part),
			Epoch:        k.Epoch,
			Digest:       k.Digest,
			Atomic:       k.Atomic,
			Retried:      k.Retried,
			UsesReserve:  k.UsesReserve,
			IgnoresLimit: k.IgnoresLimit,
			Id:           bytes.Clone(k.ID[:]),
		}
		size += len(k.Session)
	}

	for _, kv := range a.Puts {
		msg.Puts = append(msg.Puts, &datagrouppb.AppendPut{Key: bytes.Clone(kv.Key), Value: bytes.Clone(kv.Value)})
		size += entryOverhead/2 + len(kv.Key) + len(kv.Value)
	}
	return size
}

// decodedAppend is reusable memory for an Append.
type decodedAppend struct {
	append Append
	record kernel.Record
	iter   record.Iter

	// The names of the last append that had any. The next one usually has the same.
	names        []kernel.InboxName
	encodedNames []byte
}

// decode returns an append that aliases msg and is valid until the next call.
func (d *decodedAppend) decode(msg *datagrouppb.Append, targets *Targets) (*Append, error) {
	a := &d.append
	*a = Append{Targets: targets, Batch: msg.Batch, More: msg.More, FirstSequence: kernel.FirstSequence(msg.FirstSequence)}
	if msg.Record != nil {
		if err := d.iter.Reset(msg.Record, nil); err != nil || !d.iter.Next() {
			return nil, kernel.NewError(kernel.CodeCorrupt, "failed to decode a forwarded record: %v", d.iter.Err())
		}
		d.setRecord(d.iter.View())
		a.Record = &d.record
	}

	if len(msg.Names) > 0 {
		if !bytes.Equal(msg.Names, d.encodedNames) {
			names, err := DecodeNames(msg.Names)
			if err != nil {
				return nil, err
			}
			d.names = names
			d.encodedNames = append(d.encodedNames[:0], msg.Names...)
		}
		a.Names = d.names
	}

	for _, id := range msg.Forward {
		a.Forward = append(a.Forward, kernelpb.TopicID(id))
	}
	if msg.TransactionNumber != 0 {
		a.Transaction = Transaction{ID: string(msg.TransactionalId), Number: msg.TransactionNumber}
	}
	if k := msg.Key; k != nil {
		a.Key = kernel.IdempotencyKey{
			Session:      string(k.Session),
			PacketID:     uint16(k.PacketId),
			Part:         uint8(k.Part),
			Epoch:        k.Epoch,
			Digest:       k.Digest,
			Atomic:       k.Atomic,
			Retried:      k.Retried,
			UsesReserve:  k.UsesReserve,
			IgnoresLimit: k.IgnoresLimit,
		}
		copy(a.Key.ID[:], k.Id)
	}

	for _, kv := range msg.Puts {
		a.Puts = append(a.Puts, kernel.KV{Key: kv.Key, Value: kv.Value})
	}
	return a, nil
}

// setRecord converts v into d.record. Unlike View.Record it avoids allocations: it reuses the list of headers, and their
// names, which are usually those of the previous record.
func (d *decodedAppend) setRecord(v *record.View) {
	previous := d.record.Headers
	headers := previous[:0]
	it := v.Headers()
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		h := kernel.Header{Value: value}
		if i := len(headers); i < len(previous) && previous[i].Key == string(key) {
			h.Key = previous[i].Key
		} else {
			h.Key = string(key)
		}
		headers = append(headers, h)
	}

	clear(previous[min(len(headers), len(previous)):]) // they refer to an earlier message
	d.record = kernel.Record{Key: v.Key, Value: v.Value, Timestamp: v.Timestamp, Headers: headers}
}

func encodeTargets(t *Targets) *datagrouppb.Targets {
	msg := &datagrouppb.Targets{Revision: t.Revision, Copies: uint32(t.Copies)}
	for i := range t.Partitions {
		p := &t.Partitions[i]
		msg.Topics, msg.Indexes = append(msg.Topics, p.Topic[:]), append(msg.Indexes, p.Index)
	}
	return msg
}

func decodeTargets(msg *datagrouppb.Targets) *Targets {
	t := &Targets{
		Revision:   msg.Revision,
		Copies:     int(msg.Copies),
		Partitions: make([]Partition, min(len(msg.Topics), len(msg.Indexes))),
	}
	for i := range t.Partitions {
		t.Partitions[i] = Partition{Topic: kernelpb.TopicID(msg.Topics[i]), Index: msg.Indexes[i]}
	}
	return t
}

func encodeJoin(req *JoinRequest) *datagrouppb.ConsumerJoin {
	o := &req.Options
	msg := &datagrouppb.ConsumerJoin{
		Topic:          bytes.Clone(req.Topic[:]),
		Group:          []byte(req.Group),
		Revision:       req.Revision,
		Connection:     uint64(req.Connection),
		Epoch:          req.SessionEpoch,
		Held:           encodeIDs(req.Held),
		AutoSettle:     o.AutoSettle,
		Exclusive:      o.Exclusive,
		SharedPrefetch: o.SharedPrefetch != nil,
		Pull:           o.Pull,
		Priority:       int64(o.Priority),
		Timeout:        int64(o.Timeout),
		WasActive:      o.WasActive,
		TimedOut:       o.TimedOut,
		ReturnsOverdue: o.ReturnsOverdue,
		Session:        []byte(o.Session),
		Tag:            []byte(o.Tag),
		OneCopy:        o.OneCopy,
		Channel:        int64(o.Channel),
		Prefetch:       int64(o.Prefetch),
		Rejoin:         uint32(req.Rejoin),
		Since:          o.Since,
		Partitions:     req.Partitions,
		Id:             req.ID,
	}

	if r := o.Replay; r != nil {
		msg.Replay = &datagrouppb.ConsumerReplay{From: kernelpb.NewPosition(r.From), Resume: r.Resume, Unfiltered: r.Unfiltered}
		for _, value := range r.Filter {
			msg.Replay.Filter = append(msg.Replay.Filter, []byte(value))
		}
	}
	return msg
}

// decodeJoin reverses encodeJoin. The caller must set Options.SharedPrefetch.
func decodeJoin(msg *datagrouppb.ConsumerJoin) *JoinRequest {
	req := &JoinRequest{
		Topic:        kernelpb.TopicID(msg.Topic),
		Group:        string(msg.Group),
		Revision:     msg.Revision,
		Connection:   kernel.ConnectionID(msg.Connection),
		SessionEpoch: msg.Epoch,
		Held:         decodeIDs(msg.Held),
		Remote:       true,
		ID:           msg.Id,
		Rejoin:       Rejoin(msg.Rejoin),
		Partitions:   msg.Partitions,
		Options: kernel.ConsumerOptions{
			AutoSettle:     msg.AutoSettle,
			Exclusive:      msg.Exclusive,
			Pull:           msg.Pull,
			Priority:       int(msg.Priority),
			Timeout:        time.Duration(msg.Timeout),
			WasActive:      msg.WasActive,
			TimedOut:       msg.TimedOut,
			ReturnsOverdue: msg.ReturnsOverdue,
			Session:        string(msg.Session),
			OneCopy:        msg.OneCopy,
			Tag:            string(msg.Tag),
			Channel:        int(msg.Channel),
			Prefetch:       int(msg.Prefetch),
			Since:          msg.Since,
		},
	}

	if r := msg.Replay; r != nil {
		replay := &kernel.Replay{From: r.From.Kernel(), Resume: r.Resume, Unfiltered: r.Unfiltered}
		for _, value := range r.Filter {
			replay.Filter = append(replay.Filter, string(value))
		}
		req.Options.Replay = replay
	}
	return req
}

func encodeIDs(ids []kernel.RecordID) *datagrouppb.RecordIDs {
	msg := &datagrouppb.RecordIDs{}
	for _, id := range ids {
		msg.Partitions, msg.Offsets = append(msg.Partitions, id.Partition), append(msg.Offsets, id.Offset)
	}
	return msg
}

func decodeIDs(msg *datagrouppb.RecordIDs) (ids []kernel.RecordID) {
	for i := range min(len(msg.GetPartitions()), len(msg.GetOffsets())) {
		ids = append(ids, kernel.RecordID{Partition: msg.Partitions[i], Offset: msg.Offsets[i]})
	}
	return ids
}

// encodeDeliveries copies batch.
func encodeDeliveries(batch []kernel.Delivery) *datagrouppb.Deliveries {
	size := 0
	for i := range batch {
		size += batch[i].Record.WireSize()
	}

	msg := describeDeliveries(batch)
	msg.Records = make([]byte, 0, size)
	for i := range batch {
		msg.Records = batch[i].Record.AppendWire(msg.Records)
	}
	return msg
}

// describeDeliveries returns all that a message says about batch, except for its records and offsets.
func describeDeliveries(batch []kernel.Delivery) *datagrouppb.Deliveries {
	n := len(batch)
	ints := make([]int32, 3*n)
	msg := &datagrouppb.Deliveries{
		Partitions:  ints[:n],
		Acquired:    ints[n : 2*n],
		Failed:      ints[2*n:],
		Redelivered: make([]bool, n),
	}
	for i, d := range batch {
		msg.Partitions[i] = d.Partition
		msg.Acquired[i] = d.Acquired
		msg.Failed[i] = d.Failed
		msg.Redelivered[i] = d.Redelivered
	}
	return msg
}

// decodedDeliveries is reusable memory for a batch of deliveries.
type decodedDeliveries struct {
	views []kernel.View
	batch []kernel.Delivery
}

// decode returns deliveries that alias msg and are valid until the next call.
func (d *decodedDeliveries) decode(msg *datagrouppb.Deliveries) (_ []kernel.Delivery, err error) {
	if err := d.describe(msg); err != nil {
		return nil, err
	}

	rest := msg.GetRecords()
	for i := range d.views {
		if rest, err = d.views[i].ReadWire(rest); err != nil {
			return nil, err
		}
		d.batch[i].Offset = d.views[i].Offset
	}
	return d.batch, nil
}

var errMalformedDeliveries = kernel.NewError(kernel.CodeInternal, "malformed deliveries")

// describe reverses describeDeliveries. The views and the offsets stay zero.
func (d *decodedDeliveries) describe(msg *datagrouppb.Deliveries) error {
	n := len(msg.GetPartitions())
	if len(msg.GetAcquired()) != n || len(msg.GetFailed()) != n || len(msg.GetRedelivered()) != n {
		return errMalformedDeliveries
	}

	clear(d.views)
	d.views, d.batch = slices.Grow(d.views[:0], n)[:n], slices.Grow(d.batch[:0], n)
	for i := range d.views {
		d.batch = append(d.batch, kernel.Delivery{
			Record:      &d.views[i],
			Partition:   msg.Partitions[i],
			Acquired:    msg.Acquired[i],
			Failed:      msg.Failed[i],
			Redelivered: msg.Redelivered[i],
		})
	}
	return nil
}

// callQoS2 calls the QoS 2 method of m that c describes.
func callQoS2(m Consumer, c qos2Call) {
	switch c.kind {
	case datagrouppb.QoS2Call_BIND:
		m.BindQoS2(c.id, c.record.Partition, c.record.Offset)
	case datagrouppb.QoS2Call_ACCEPT:
		m.AcceptQoS2(c.id, c.record.Partition, c.record.Offset)
	case datagrouppb.QoS2Call_REJECT:
		m.RejectQoS2(c.id, c.record.Partition, c.record.Offset)
	case datagrouppb.QoS2Call_COMPLETE:
		m.CompleteQoS2(c.id)
	}
}
