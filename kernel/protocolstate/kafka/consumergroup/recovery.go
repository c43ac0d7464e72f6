package consumergroup

// A recovery can keep a committed offset and lose the records before it, because the two are in different data groups.
// New records then reuse the lost offsets, and the consumer group would skip them. Such an offset is therefore lowered to
// the end that its partition had at the recovery:
//
//  1. Before the first leader of a recovered data group serves, it writes the ends of its partitions to its own
//     key-value state. No append precedes that write, whether it comes from a client or from the broker itself.
//  2. The leader lowers the offsets in each tenant's home group, and tries again until it succeeds. It serves meanwhile,
//     because the home group may itself be waiting for a recovery.
//  3. When Config.Retention has passed, the leader deletes the ends. Until then, each later leader repeats step 2.
//
// Step 2 leaves alone what was committed after step 1, so repeating it rewinds no group. A commit that is concurrent with
// step 2, or whose time is from a wrong clock, can be overwritten, which repeats records but skips none.
//
// The end offsets are kept after step 2 because a running consumer has its position in memory. When it reconnects, it asks
// where the leader epoch of its last record ended (KIP-320), and EpochEnd answers from the ends.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/datagroup"
	"github.com/trivium-mq/trivium/kernel/kernelpb"
	pb "github.com/trivium-mq/trivium/kernel/protocolstate/kafka/consumergroup/consumergrouppb"
	"github.com/trivium-mq/trivium/storage/wakeup"
)

const (
	// recoveryKey holds a recoveryMark, and each key that starts with endsPrefix a recoveredEnds.
	recoveryKey = "or/mark"
	endsPrefix  = "or/ends/"

	// maxEnds limits the partitions in one recoveredEnds, and so the size of its write.
	maxEnds = 2000
	// loweringRetry is the pause after a failure to lower offsets.
	loweringRetry = time.Second
	// leaderPoll is how often LowerOffsets checks whether the data group serves.
	leaderPoll = 10 * time.Millisecond
)

// recoveryMark identifies the last recovery for which a data group has recorded its ends.
type recoveryMark struct {
	Time  time.Time `json:"time"`  // catalog.Recovery.Time
	Epoch uint32    `json:"epoch"` // of the data group
}

// recoveredEnds holds the ends that some partitions of a tenant had at a recovery.
type recoveredEnds struct {
	Tenant     []byte         `json:"tenant"`
	Time       int64          `json:"time"`     // when they were read, in Unix milliseconds
	Revision   uint64         `json:"revision"` // of the catalog at that time
	Partitions []partitionEnd `json:"partitions"`

	key       []byte
	term      uint64 // of the leader that read them; part of the key
	inherited bool   // from an earlier leader
	done      bool   // this leader has lowered the offsets
}

type partitionEnd struct {
	Topic []byte `json:"topic"`
	Index int32  `json:"index"`
	End   int64  `json:"end"`
}

// termStart is the offset at which a partition continued in the first term after a recovery.
type termStart struct {
	term   uint64
	offset int64
}

// termStarts has an element for each recent recovery of a partition.
type termStarts map[datagroup.Partition][]termStart

func indexEnds(list []*recoveredEnds) termStarts {
	starts := termStarts{}
	for _, ends := range list {
		for _, p := range ends.Partitions {
			id := datagroup.Partition{Topic: kernelpb.TopicID(p.Topic), Index: p.Index}
			starts[id] = append(starts[id], termStart{term: ends.term, offset: p.End})
		}
	}
	return starts
}

func (starts termStarts) epochEnd(p datagroup.Partition, epoch int32, end int64) int64 {
	for _, start := range starts[p] {
		if int64(epoch) < int64(start.term) {
			end = min(end, start.offset)
		}
	}
	return end
}

// EpochEnd returns the offset up to which a partition still has the records that were fetched in a leader epoch (KIP-320).
// That is logEnd unless a recovery has followed the epoch. Only the partition's leader knows of recoveries, for at least
// Config.Retention; other nodes return logEnd. EpochEnd does not block.
func (s *Service) EpochEnd(t *kernel.Topic, partition, epoch int32, logEnd int64) int64 {
	st, ok := s.stores.At(t.LocationOf(partition))
	if !ok {
		return logEnd
	}
	return st.starts.epochEnd(datagroup.Partition{Topic: t.ID, Index: partition}, epoch, logEnd)
}

// loadEnds reads the end offsets that earlier leaders stored after recoveries.
func (st *state) loadEnds() error {
	return st.leader.Store().Iterate([]byte(endsPrefix), func(key, value []byte) error {
		ends := &recoveredEnds{key: bytes.Clone(key), inherited: true}
		if _, err := fmt.Sscanf(string(key), endsPrefix+"%d/", &ends.term); err != nil {
			return fmt.Errorf("key %q: %w", key, err)
		}
		if err := json.Unmarshal(value, ends); err != nil {
			return err
		}
		st.recovered = append(st.recovered, ends)
		return nil
	})
}

// recordEnds records the ends of the partitions if the data group has just been recovered. The leader must not serve yet.
// If a write fails, as on a full disk, this leader still lowers the offsets from its copy in memory.
func (st *state) recordEnds() error {
	cfg := &st.service.cfg
	now := recoveryMark{
		Time:  cfg.View.State().LastRecovery().Time,
		Epoch: cfg.RecoveryEpoch(st.leader.Location().Group),
	}

	var last recoveryMark
	value, err := st.leader.Store().Get([]byte(recoveryKey))
	if err == nil && value != nil {
		err = json.Unmarshal(value, &last)
	}
	if err != nil {
		return err
	}

	quorumForced := now.Epoch != 0 && now.Epoch != last.Epoch
	nodeRecovered := !now.Time.Equal(last.Time) && cfg.StartingAlone()
	if !quorumForced && !nodeRecovered {
		return nil
	}

	current := st.currentEnds()
	st.recovered = append(st.recovered, current...)
	for _, ends := range current {
		if err := st.beginPut(ends.key, ends); err != nil {
			return err
		}
	}
	return st.beginPut([]byte(recoveryKey), now)
}

// beginPut writes v as JSON. It need not wait for the commit, because no later append can be committed before it.
func (st *state) beginPut(key []byte, v any) error {
	value, err := json.Marshal(v)
	if err == nil {
		_, err = st.leader.Store().BeginPut(st.leader.Term(), []kernel.KV{{Key: key, Value: value}})
	}
	return err
}

// currentEnds returns the ends of the data group's partitions in which groups may have offsets.
func (st *state) currentEnds() (list []*recoveredEnds) {
	cfg := &st.service.cfg
	byTenant := map[string][]partitionEnd{}
	view := cfg.View.State()
	view.Topics(func(t *kernel.Topic) {
		if !mayHaveOffsets(t) || t.Migrating() { // a migration copies the same records again
			return
		}
		for _, index := range t.PartitionsAt(st.leader.Location()) {
			var end int64 // a partition that was lost entirely begins at 0 again
			if p, err := st.leader.Store().PartitionOf(t.ID, index); err == nil {
				_, end = p.Bounds()
			}
			byTenant[t.Tenant] = append(byTenant[t.Tenant], partitionEnd{Topic: t.ID[:], Index: index, End: end})
		}
	})

	for tenant, all := range byTenant {
		for partitions := range slices.Chunk(all, maxEnds) {
			list = append(list, &recoveredEnds{
				Tenant:     []byte(tenant),
				Time:       cfg.Now().UnixMilli(),
				Revision:   view.Revision(),
				Partitions: partitions,
				key:        fmt.Appendf(nil, "%s%d/%d", endsPrefix, st.leader.Term(), len(list)),
				term:       st.leader.Term(),
			})
		}
	}
	return list
}

// LowerOffsets waits until this node leads a data group, and lowers the committed offsets that a recovery has left beyond
// the ends of its partitions. The leader also does so by itself, and goes on after an error. A starting node calls
// LowerOffsets so that its first clients find the work done.
func (s *Service) LowerOffsets(ctx context.Context, group uint32) error {
	for {
		if st, ok := s.stores.At(kernel.Location{Group: group}); ok {
			return st.awaitLowering(ctx)
		}
		if !wakeup.Sleep(ctx, leaderPoll) {
			return fmt.Errorf("wait for the leadership of data group %d: %w", group, ctx.Err())
		}
	}
}

// awaitLowering returns the result of one attempt, or the error of ctx. On a full disk, an attempt waits for each
// consumer group in turn, so it can take much longer than a start may.
func (st *state) awaitLowering(ctx context.Context) error {
	result := make(chan error, 1)
	if !st.service.stores.Go(func() { result <- st.lowerOffsets() }) {
		return context.Canceled
	}

	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// finishRecovery lowers the committed offsets that are beyond the recorded end offsets, and later deletes those end
// offsets when they expire. It returns early if this node stops leading the data group.
func (st *state) finishRecovery() {
	st.lowerUntilDone()

	cfg := &st.service.cfg
	for _, ends := range st.recovered {
		age := max(cfg.Now().Sub(time.UnixMilli(ends.Time)), 0)
		if !wakeup.Sleep(st.ctx, cfg.Retention-age) {
			return
		}

		if err := st.leader.Put(st.ctx, []kernel.KV{{Key: ends.key}}); err != nil && st.ctx.Err() == nil {
			cfg.Logger.Warn().Err(err).Uint32("data_group", st.leader.Location().Group).
				Msg("failed to delete the ends of recovered partitions; the next leader tries again")
		}
	}
}

// lowerUntilDone repeats lowerOffsets until it succeeds or the term ends.
func (st *state) lowerUntilDone() {
	var logged time.Time
	if !slices.ContainsFunc(st.recovered, func(ends *recoveredEnds) bool { return !ends.inherited }) {
		logged = time.Now() // after an ordinary election, the home group may briefly lack a leader too
	}

	for {
		err := st.lowerOffsets()
		if err == nil || !wakeup.Sleep(st.ctx, loweringRetry) {
			return
		}

		if time.Since(logged) >= time.Minute {
			logged = time.Now()
			st.service.cfg.Logger.Warn().Err(err).Uint32("data_group", st.leader.Location().Group).
				Msg("failed to lower committed offsets after a recovery, so a consumer group may skip new records; trying again")
		}
	}
}

// lowerOffsets makes one attempt for all recorded ends. A home group without a leader does not delay the others.
func (st *state) lowerOffsets() error {
	st.lowering.Lock()
	defer st.lowering.Unlock()

	byHome := map[kernel.Location][]int{}
	for i, ends := range st.recovered {
		if ends.done {
			continue
		}
		_, home, _ := st.service.home(string(ends.Tenant)) // zero for a deleted tenant
		byHome[home] = append(byHome[home], i)
	}

	errs := make([]error, len(st.recovered))
	var homes sync.WaitGroup
	for _, indexes := range byHome {
		homes.Go(func() {
			for _, i := range indexes {
				errs[i] = st.applyEnds(st.recovered[i])
			}
		})
	}
	homes.Wait()

	return cmp.Or(errs...)
}

// applyEnds lowers the offsets that are beyond ends.
func (st *state) applyEnds(ends *recoveredEnds) error {
	s := st.service

	// A restarted node can lead a data group before its catalog has caught up, and must not take a tenant for deleted then.
	if revision := s.cfg.View.State().Revision(); revision < ends.Revision {
		return fmt.Errorf("this node's catalog is at revision %d, and has yet to reach %d", revision, ends.Revision)
	}

	if tenant, home, err := s.home(string(ends.Tenant)); err == nil { // otherwise the tenant has been deleted
		if err := s.lowerTenant(st.ctx, pb.NewConsumerGroupsClient(s.cfg.Router.At(home)), tenant, ends); err != nil {
			return fmt.Errorf("tenant %q: %w", ends.Tenant, err)
		}
	}

	ends.done = true
	return nil
}

// lowerTenant lowers the committed offsets of a tenant's consumer groups that are beyond the recovered ends. home is the
// tenant's home group, which stores the offsets. The error is that of the last consumer group that has failed.
func (s *Service) lowerTenant(ctx context.Context, home pb.ConsumerGroupsClient, tenant *pb.Tenant, ends *recoveredEnds) error {
	// Offsets are stored by consumer group and not by partition, so every group of the tenant must be checked.
	list, err := home.List(ctx, &pb.ListRequest{Tenant: tenant})
	if err != nil {
		return err
	}

	endOf := ends.byPartition()
	now := s.cfg.Now().UnixMilli()
	var failure error
	for _, g := range list.Groups {
		var lowered []*pb.Offset
		for _, o := range g.Offsets {
			// An offset that was committed after the recovery refers to the new records, and is right although it is beyond
			// the recovered end.
			end, wasRecovered := endOf[datagroup.Partition{Topic: kernelpb.TopicID(o.Topic), Index: o.Partition}]
			if !wasRecovered || o.Offset <= end || ends.precedeCommit(o.CommitTime, now) {
				continue
			}

			o.Offset = end
			o.LeaderEpoch = -1 // the committed epoch is that of a lost record
			lowered = append(lowered, o)
		}
		if len(lowered) == 0 {
			continue
		}

		// The partitions already accept new records, which each group would skip. So one group's failure must not delay
		// the others. The caller tries again, and then finds nothing to lower in the groups that have succeeded.
		if _, err := home.Reset(ctx, &pb.ResetRequest{Tenant: tenant, Group: g.Name, Offsets: lowered}); err != nil {
			failure = fmt.Errorf("group %q: %w", g.Name, err)
			continue
		}
		s.cfg.Logger.Warn().Bytes("vhost", tenant.Name).Bytes("group", g.Name).Int("partitions", len(lowered)).
			Msg("a recovery has lost records that a consumer group had read; lowered its offsets to where the partitions continue")
	}
	return failure
}

// byPartition returns the end offset of each partition.
func (ends *recoveredEnds) byPartition() map[datagroup.Partition]int64 {
	endOf := map[datagroup.Partition]int64{}
	for _, p := range ends.Partitions {
		endOf[datagroup.Partition{Topic: kernelpb.TopicID(p.Topic), Index: p.Index}] = p.End
	}
	return endOf
}

// precedeCommit reports whether the ends were read before an offset was committed. Both times are in Unix milliseconds.
func (ends *recoveredEnds) precedeCommit(commitTime, now int64) bool {
	if commitTime <= now {
		return ends.Time < commitTime
	}

	// A time in the future comes from another machine's clock. The first leader after the recovery takes it for the clock
	// of the lost site, and so for an old commit. For a later leader, it is more likely a new commit on a node whose clock
	// is slightly ahead, and lowering that offset could repeat days of records.
	return ends.inherited && ends.Time < commitTime
}
