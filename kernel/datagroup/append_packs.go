package datagroup

import (
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/metasvc/rpc"
	"github.com/trivium-mq/trivium/storage/pack"
)

// A node compresses the appends that it sends to a leader on another node. The appends of one message that have the same first
// topic share a pack. The size of a pack can tell something about its content to a publisher who controls a part of it, so
// no pack has the bytes of two topics, and therefore none has those of two tenants.

// maxPauses bounds the topics for which a stream remembers that they did not shrink.
const maxPauses = 4096

// appendPacker packs the messages of one append stream. It is not safe for concurrent use.
type appendPacker struct {
	packer *pack.Packer
	pauses map[kernel.TopicID]*pack.Pause
}

// topicAppends are the appends of one message that have the same first topic.
type topicAppends struct {
	topic   kernel.TopicID
	appends []*datagrouppb.Append
	bytes   int    // of their records and batches
	source  uint32 // see datagrouppb.AppendBatch.Order
}

// pack replaces appends of a message by packs, where they shrink. topics has the first topic of each append, or zero for one
// without targets.
func (p *appendPacker) pack(batch *datagrouppb.AppendBatch, topics []kernel.TopicID) {
	groups, groupOf := groupByTopic(batch.Appends, topics)
	before, after := 0, 0
	for _, g := range groups {
		before += g.bytes
		packed := p.packGroup(g)
		if packed == nil {
			after += g.bytes
			continue
		}

		after += len(packed.Data)
		batch.Packs = append(batch.Packs, packed)
		g.source = uint32(len(batch.Packs))
	}

	p.packer.Forwarded.Add(before, after)
	if len(batch.Packs) == 0 {
		return
	}

	unpacked := batch.Appends[:0]
	for i, a := range batch.Appends {
		source := groupOf[i].source
		if source == 0 {
			unpacked = append(unpacked, a)
		}

		if last := len(batch.Order) - 2; last >= 0 && batch.Order[last] == source {
			batch.Order[last+1]++
		} else {
			batch.Order = append(batch.Order, source, 1)
		}
	}
	batch.Appends = unpacked
}

// groupByTopic returns the groups of some appends, and the group of each append.
func groupByTopic(appends []*datagrouppb.Append, topics []kernel.TopicID) (groups, groupOf []*topicAppends) {
	byTopic := make(map[kernel.TopicID]*topicAppends)
	groupOf = make([]*topicAppends, len(appends))

	var g *topicAppends
	for i, a := range appends {
		if g == nil || g.topic != topics[i] {
			g = byTopic[topics[i]]
		}
		if g == nil {
			g = &topicAppends{topic: topics[i]}
			byTopic[g.topic] = g
			groups = append(groups, g)
		}

		g.appends = append(g.appends, a)
		g.bytes += len(a.Record) + len(a.Batch)
		groupOf[i] = g
	}
	return groups, groupOf
}

// packGroup returns the pack of a group, or nil if its appends are to be sent as they are.
func (p *appendPacker) packGroup(g *topicAppends) *datagrouppb.AppendPack {
	if g.bytes <= pack.MinSize || g.topic == (kernel.TopicID{}) || !p.packer.Enabled() {
		return nil
	}
	pause := p.pauses[g.topic]
	if pause != nil && pause.Skip() {
		return nil
	}

	plain := pack.NewBuffer()
	defer plain.Release()

	var err error
	if plain.Bytes, err = (proto.MarshalOptions{}).MarshalAppend(plain.Bytes, &datagrouppb.AppendBatch{Appends: g.appends}); err != nil {
		return nil // sending them reports the error
	}

	packed := pack.NewBuffer()
	defer packed.Release()

	var ok bool
	if packed.Bytes, ok = p.packer.Pack(packed.Bytes, plain.Bytes, pack.Replicated); ok {
		delete(p.pauses, g.topic)
		return &datagrouppb.AppendPack{Data: append([]byte(nil), packed.Bytes...), Size: uint32(len(plain.Bytes))}
	}

	if pause == nil {
		if p.pauses == nil || len(p.pauses) >= maxPauses {
			p.pauses = make(map[kernel.TopicID]*pack.Pause)
		}
		pause = new(pack.Pause)
		p.pauses[g.topic] = pause
	}
	pause.Note(false)
	return nil
}

var errMalformedPacks = kernel.NewError(kernel.CodeInvalid, "the compressed appends of a message are malformed")

// unpackAppends reverses appendPacker.pack.
func unpackAppends(batch *datagrouppb.AppendBatch) error {
	if len(batch.Packs) == 0 {
		return nil
	}

	sources := [][]*datagrouppb.Append{batch.Appends}
	size, count := 0, len(batch.Appends)
	for _, packed := range batch.Packs {
		size += int(packed.Size)
		if size > rpc.MaxMessage {
			return errMalformedPacks
		}

		appends, err := unpackGroup(packed)
		if err != nil {
			return kernel.NewError(kernel.CodeInvalid, "failed to decompress forwarded appends: %v", err)
		}
		sources = append(sources, appends)
		count += len(appends)
	}

	all := make([]*datagrouppb.Append, 0, count)
	for order := batch.Order; len(order) >= 2; order = order[2:] {
		source, n := int(order[0]), int(order[1])
		if source >= len(sources) || n > len(sources[source]) {
			return errMalformedPacks
		}
		all = append(all, sources[source][:n]...)
		sources[source] = sources[source][n:]
	}
	if len(all) != count {
		return errMalformedPacks
	}

	batch.Appends, batch.Packs, batch.Order = all, nil, nil
	return nil
}

func unpackGroup(packed *datagrouppb.AppendPack) (_ []*datagrouppb.Append, err error) {
	plain := pack.NewBuffer()
	defer plain.Release()

	if plain.Bytes, err = pack.Unpack(plain.Bytes, packed.Data, int(packed.Size)); err != nil {
		return nil, err
	}

	var group datagrouppb.AppendBatch
	err = proto.Unmarshal(plain.Bytes, &group) // it copies the bytes that it keeps
	return group.Appends, err
}
