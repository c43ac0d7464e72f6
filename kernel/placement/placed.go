package placement

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/placement/internal/entry"
)

// createCommand encodes a group creation. The leader resolves the start position, so
// replicas apply plain offsets.
func (g *Group) createCommand(spec GroupSpec, revision uint64) ([]byte, error) {
	if spec.Limits != nil {
		if err := checkLimits(spec.Limits); err != nil {
			return nil, err
		}
	}
	switch spec.Start.Kind {
	case kernel.AtStart, kernel.AtEnd: // the state machine resolves these exactly
		spec.FromStart, spec.Start.Kind = spec.Start.Kind == kernel.AtStart, 0
	}
	if spec.Start.Kind == 0 {
		if spec.Limits == nil {
			return createGroupCommand(spec, revision), nil
		}
		return createLimitedCommand(spec, revision), nil
	}
	t := g.fsm.table.topic(spec.Topic)
	if t == nil {
		return nil, noTopic(spec.Address.Topic)
	}
	offsets, err := g.fsm.positions(t, spec.Start)
	if err != nil {
		return nil, err
	}
	return createAtCommand(spec, offsets, revision), nil
}

func noTopic(name string) error {
	return kernel.Errorf(kernel.CodeNotFound, "topic", name, "not found in the data group")
}

// createAtCommand encodes the creation of a group at per-partition offsets.
func createAtCommand(spec GroupSpec, offsets map[int32]int64, revision uint64) []byte {
	b := binary.AppendUvarint([]byte{cmdCreateAt}, revision)
	b = entry.AppendBool(appendGroupSpec(b, spec), spec.Limits != nil)
	if spec.Limits != nil {
		b = appendLimits(b, spec.Limits)
	}
	b = binary.AppendUvarint(b, uint64(len(offsets)))
	for _, index := range slices.Sorted(maps.Keys(offsets)) {
		b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(index)), uint64(offsets[index]))
	}
	return b
}

func (m *fsm) createAt(d *entry.Decoder) commandResult {
	revision, spec := d.Uvarint(), decodeGroupSpec(d)
	if d.Bool() {
		spec.Limits = decodeLimits(d)
	}
	offsets := make(map[int32]int64)
	for n := d.Uvarint(); n > 0 && d.Err == nil; n-- {
		index := int32(d.Int(math.MaxInt32))
		offsets[index] = d.Offset()
	}
	return m.makeGroup(d, spec, offsets, revision)
}
