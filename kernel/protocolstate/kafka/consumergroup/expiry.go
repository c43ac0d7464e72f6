package consumergroup

import (
	"bytes"
	"encoding/binary"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/trivium-mq/trivium/kernel"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/storage/background"
)

const (
	// defaultRetention is Kafka's offsets.retention.minutes, and maxExpiryInterval its
	// offsets.retention.check.interval.ms.
	defaultRetention  = 7 * 24 * time.Hour
	maxExpiryInterval = 10 * time.Minute

	// activityPrefix starts the key of the last time at which a group is known to have had members.
	activityPrefix = "ma/"
)

func newExpiredCounter() prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{
		Name: "trivium_consumer_groups_expired_total",
		Help: "Kafka consumer groups whose offsets were deleted after kafka.offsets_retention.",
	})
}

// Metrics returns the service's metrics.
func (s *Service) Metrics() prometheus.Collector { return s.expired }

// activity returns the write that records that a group has members now, or had them until now.
func (st *state) activity(t *pb.Tenant, group string) kernel.KV {
	return kernel.KV{
		Key:   groupPrefix(activityPrefix, t, group),
		Value: binary.AppendVarint(nil, st.service.cfg.Now().UnixMilli()),
	}
}

// expiryTask is failing after two checks in a row have failed.
var expiryTask = background.Task{
	Name:     "cleanup",
	Title:    "Expired consumer group offsets cannot be deleted",
	Patience: background.Retried,
	Advice:   "Check the disk and the log of the node that leads the data group.",
}

// run does the background work of a term. The first check for expired offsets comes after an
// interval, so that members have found the new coordinator.
func (st *state) run() {
	st.service.stores.Go(st.finishRecovery)

	expiry := time.NewTicker(min(st.service.cfg.Retention/2, maxExpiryInterval))
	defer expiry.Stop()

	for {
		select {
		case <-st.sizes.due:
			st.measure()
		case <-expiry.C:
			err := st.expire()
			st.leader.Tasks().Report(expiryTask, err)
			if err != nil && st.ctx.Err() == nil {
				st.service.cfg.Logger.Warn().Err(err).
					Msg("failed to delete expired consumer group offsets; they stay until the next check")
			}
		case <-st.ctx.Done():
			return
		}
	}
}

// expire checks each group that has offsets, and deletes the activity of those that have none.
func (st *state) expire() error {
	store := st.leader.Store()
	for from := []byte(offsetPrefix); st.ctx.Err() == nil; {
		key, err := store.FirstKey([]byte(offsetPrefix), from)
		if err != nil {
			return err
		}

		t, group, ok := parseKey(key, offsetPrefix)
		if !ok {
			break
		}
		if err := st.expireGroup(t, group); err != nil {
			return err
		}
		from = groupPrefix(offsetPrefix, t, group)
		from[len(from)-1]++ // beyond the NUL that ends the name
	}

	return st.leader.DeleteKeys(st.ctx, []byte(activityPrefix), func(key, _ []byte) bool {
		offsets := append([]byte(offsetPrefix), key[len(activityPrefix):]...)
		first, err := store.FirstKey(offsets, offsets)
		return err == nil && first == nil
	})
}

// parseKey is the reverse of groupPrefix.
func parseKey(key []byte, prefix string) (t *pb.Tenant, group string, ok bool) {
	name, rest, _ := bytes.Cut(bytes.TrimPrefix(key, []byte(prefix)), []byte{0})
	if len(rest) < 8 {
		return nil, "", false
	}
	groupName, _, ok := bytes.Cut(rest[8:], []byte{0})
	return &pb.Tenant{Name: name, Created: binary.BigEndian.Uint64(rest)}, string(groupName), ok
}

// expireGroup deletes a group that has had neither members nor commits for the retention.
func (st *state) expireGroup(t *pb.Tenant, group string) error {
	if due, err := st.checkExpiry(t, group); !due {
		return err
	}

	st.writing.Lock()
	defer st.writing.Unlock()

	if due, err := st.checkExpiry(t, group); !due {
		return err
	}
	if err := st.leader.DeleteKeys(st.ctx, groupPrefix(offsetPrefix, t, group), nil); err != nil {
		return err
	}

	st.service.expired.Inc()
	st.service.cfg.Logger.Info().Bytes("vhost", t.Name).Str("group", group).
		Msg("deleted the offsets of a consumer group that has been unused for kafka.offsets_retention")
	return st.leader.Put(st.ctx, []kernel.KV{{Key: groupPrefix(metadataPrefix, t, group)}})
}

// checkExpiry reports whether a group has expired. If the group has members, it stores the current time as the group's
// activity, because the members may be gone by the time that another node coordinates the group.
func (st *state) checkExpiry(t *pb.Tenant, group string) (due bool, err error) {
	if size := st.service.size.Load(); size != nil && (*size)(string(t.Name), group) > 0 {
		return false, st.leader.Put(st.ctx, []kernel.KV{st.activity(t, group)})
	}

	value, err := st.leader.Store().Get(groupPrefix(activityPrefix, t, group))
	if err != nil {
		return false, err
	}

	last, _ := binary.Varint(value)
	retention := st.service.cfg.Retention.Milliseconds()
	err = st.scan(offsetPrefix, t, group, func(_ string, value []byte) error {
		var o pb.Offset
		err := proto.Unmarshal(value, &o)
		last = max(last, o.CommitTime)
		retention = max(retention, o.Retention)
		return err
	})

	switch {
	case err != nil:
		return false, err
	case last == 0: // the age is unknown, so the retention starts now
		return false, st.leader.Put(st.ctx, []kernel.KV{st.activity(t, group)})
	}
	return kernel.ClockAgreed() && st.service.cfg.Now().UnixMilli()-last >= retention, nil
}
