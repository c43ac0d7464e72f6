package consumergroup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

const (
	// sweepPause is the least time between sweeps, each of which reads all keys.
	sweepPause = time.Second
	// deleteBatch is how many keys one commit deletes.
	deleteBatch = 1000
)

// runSweeps deletes the keys of deleted tenants and topics until the term ends. Reads ignore
// such keys, so nothing waits for a sweep.
func (st *state) runSweeps() {
	ctx := st.leader.Context()
	for {
		if err := st.sweep(); err != nil && ctx.Err() == nil {
			st.service.cfg.Logger.Warn().Err(err).Msg("failed to delete the consumer group offsets of deleted topics; they use disk space until the next attempt")
		}
		select {
		case <-st.sweepDue:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(sweepPause):
		case <-ctx.Done():
			return
		}
	}
}

func (st *state) sweep() error {
	state := st.service.cfg.View.State()
	return errors.Join(
		st.deleteKeys([]byte(metadataPrefix), func(key, _ []byte) bool { return tenantDeleted(state, key[len(metadataPrefix):]) }),
		st.deleteKeys([]byte(offsetPrefix), func(key, value []byte) bool {
			var o pb.Offset
			return tenantDeleted(state, key[len(offsetPrefix):]) || proto.Unmarshal(value, &o) == nil && topicDeleted(state, &o)
		}),
	)
}

// tenantDeleted reports whether the tenant at the start of key has been deleted. A tenant that
// is newer than state has not.
func tenantDeleted(state *catalog.State, key []byte) bool {
	name, rest, _ := bytes.Cut(key, []byte{0})
	if len(rest) < 8 {
		return false
	}
	created := binary.BigEndian.Uint64(rest)
	return created <= state.Revision() && state.TenantCreated(string(name)) != created
}

// topicDeleted is tenantDeleted for the topic of an offset.
func topicDeleted(state *catalog.State, o *pb.Offset) bool {
	_, exists := state.TopicByID(kernelpb.TopicID(o.Topic))
	return o.Revision <= state.Revision() && !exists
}

// deleteKeys deletes the matching keys that start with prefix.
func (st *state) deleteKeys(prefix []byte, match func(key, value []byte) bool) error {
	var keys []kernel.KV
	err := st.leader.Store().Iterate(prefix, func(key, value []byte) error {
		if match(key, value) {
			keys = append(keys, kernel.KV{Key: bytes.Clone(key)})
		}
		return st.leader.Context().Err()
	})
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(keys, deleteBatch) {
		if err := st.put(batch); err != nil {
			return err
		}
	}
	return nil
}
