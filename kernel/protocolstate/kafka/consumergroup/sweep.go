package consumergroup

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel/datagroup/leader"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/metasvc/catalog"
)

// sweepPause is the least time between sweeps, each of which reads all keys.
const sweepPause = time.Second

// sweep deletes the keys of deleted tenants and topics. Reads ignore such keys, so nothing waits for it.
func (s *Service) sweep(ctx context.Context, l *leader.Leader) error {
	state := s.cfg.View.State()
	return errors.Join(
		l.DeleteKeys(ctx, []byte(metadataPrefix), func(key, _ []byte) bool {
			return tenantDeleted(state, key[len(metadataPrefix):])
		}),
		l.DeleteKeys(ctx, []byte(offsetPrefix), func(key, value []byte) bool {
			var o pb.Offset
			return tenantDeleted(state, key[len(offsetPrefix):]) || (proto.Unmarshal(value, &o) == nil && topicDeleted(state, &o))
		}),
	)
}

// tenantDeleted reports whether the tenant at the start of key has been deleted. The result is false for a tenant that
// is newer than state.
func tenantDeleted(state *catalog.State, key []byte) bool {
	name, rest, _ := bytes.Cut(key, []byte{0})
	if len(rest) < 8 {
		return false
	}
	created := binary.BigEndian.Uint64(rest)
	return created <= state.Revision() && state.TenantCreated(string(name)) != created
}

// topicDeleted reports whether the topic of an offset has been deleted. The result is false for an offset that is newer
// than state, whose topic state may not know yet.
func topicDeleted(state *catalog.State, o *pb.Offset) bool {
	_, exists := state.TopicByID(kernelpb.TopicID(o.Topic))
	return o.Revision <= state.Revision() && !exists
}
