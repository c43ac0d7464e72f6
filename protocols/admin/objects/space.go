package objects

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/kernel/broker/status/statuspb"
	"github.com/trivium-mq/trivium/kernel/control/topology"
	"github.com/trivium-mq/trivium/kernel/datagroup/datagrouppb"
	"github.com/trivium-mq/trivium/kernel/rules/metacache"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// newSpaceInfo converts s, which may be nil.
func newSpaceInfo(s *statuspb.Space) api.Space {
	info := api.Space{DiskBytes: s.GetDisk(), BucketBytes: s.GetBucket()}
	if oldest := s.GetOldest(); oldest > 0 {
		info.RecordAge = max(kernel.Millis()-oldest, 0)
	}
	return info
}

var (
	metricTopicDisk = gauge("trivium_topic_disk_bytes",
		"Size of the log of a topic or queue on the disk of one replica, with acknowledged messages.")
	metricTopicBucket = gauge("trivium_topic_bucket_bytes",
		"Size of the log of a topic or queue in the object store; absent if it has nothing there.")
	metricTopicAge = gauge("trivium_topic_oldest_record_age_seconds",
		"Time since the oldest record in the log was appended; 0 if the log is empty.")
	metricTopicPublished = total("trivium_topic_records_published_total", "Records appended to the log of a topic or queue.")
)

// addTopics adds the topics whose first partition this node leads.
func (p *metricsPage) addTopics(c *request.Caller, vhosts []string) {
	topics := c.Status.Topics(func(t *kernel.Topic) bool { return isListed(t, vhosts) && c.Status.Leads(t.Location) })
	for _, t := range measureTopics(c, topics) {
		if t.Stats == nil {
			continue
		}

		labels, space := labelSet("kind", topicKinds[t.Kind], "topic", t.Name, "vhost", t.Tenant), newSpaceInfo(t.Stats.Space)
		p.add(metricTopicDisk, float64(space.DiskBytes), labels)
		if space.BucketBytes > 0 {
			p.add(metricTopicBucket, float64(space.BucketBytes), labels)
		}
		p.add(metricTopicAge, float64(space.RecordAge)/1000, labels)
		p.add(metricTopicPublished, float64(t.Stats.Measure.Count(statuspb.Published)), labels)
	}
}

// isListed reports whether listings of some virtual hosts show a topic.
func isListed(t *kernel.Topic, vhosts []string) bool {
	return !t.Internal && t.Kind != kernel.Delay && slices.Contains(vhosts, t.Tenant)
}

// settledRecords describes the oldest records of a topic that all its share groups have settled. In each partition,
// these are the offsets from start up to, but not including, end.
type settledRecords struct {
	api.SettledRecords
	topic      *kernel.Topic
	start, end []int64 // by partition
}

// findSettled finds the settled records of a topic. It fails rather than leave out a
// group whose leader does not answer.
func findSettled(c *request.Caller, vhost, name string) (*settledRecords, error) {
	t, ok := c.Status.Topic(vhost, kernel.Plain, name)
	if !ok || t.Internal {
		return nil, rest.ErrNotFound
	}

	t = measureTopics(c, []status.Topic{t})[0]
	groups := slices.DeleteFunc(c.Status.ShareGroupsOfTopic(t.Tenant, t.Name), func(g status.ShareGroup) bool {
		return g.Topic.ID != t.ID
	})
	groups = MeasureQueues(c, groups, &statuspb.Detail{Progress: true, Consumers: math.MaxInt32})
	if t.Stats == nil || slices.ContainsFunc(groups, func(g status.ShareGroup) bool { return g.Stats == nil }) {
		return nil, kernel.Errorf(kernel.CodeUnavailable, "topic", t.Name, "the leader of topic '%s' is not available", t.Name)
	}

	s := &settledRecords{SettledRecords: api.SettledRecords{Readers: []api.BehindReader{}}, topic: t.Topic}
	s.findOffsets(t.Stats.Partitions, groups)
	s.Kept = s.findKept(t.Stats.Partitions, groups)
	for i := range groups {
		s.addShareGroup(&groups[i])
	}
	if s.Records == 0 || t.Volatile() {
		return s, nil
	}

	all, err := allKafkaGroups(c, t.Tenant, "")
	if err != nil {
		return nil, err
	}
	visible, err := visibleKafkaGroups(c, t.Tenant, all)
	if err != nil {
		return nil, err
	}
	s.addKafkaGroups(all, visible)
	return s, nil
}

// addKafkaGroups adds the consumer groups that have not read all settled records to Readers. A group that is not in
// visible is added without its name.
func (s *settledRecords) addKafkaGroups(all, visible []kafkaGroup) {
	named := make(map[string]bool, len(visible))
	for i := range visible {
		named[visible[i].Name] = true
		s.addReader(visible[i].Name, "kafka", s.unreadBy(&visible[i]))
	}
	for i := range all {
		if !named[all[i].Name] {
			s.addReader("", "kafka", s.unreadBy(&all[i]))
		}
	}
}

// unreadBy returns the number of settled records that a consumer group has not committed.
func (s *settledRecords) unreadBy(g *kafkaGroup) (unread int64) {
	for o := range g.positions() {
		if o.topic.ID == s.topic.ID {
			unread += s.from(o.partition, o.offset)
		}
	}
	return unread
}

func isStream(g *status.ShareGroup) bool {
	return metacache.QueueType(g.Topic, g.Spec) == kernel.Stream
}

// findOffsets sets the range of each partition. Streams do not count, because their consumers settle nothing.
func (s *settledRecords) findOffsets(bounds []*statuspb.Bounds, groups []status.ShareGroup) {
	var lowest []int64
	for i := range groups {
		if isStream(&groups[i]) {
			continue
		}

		floors := floorsOf(groups[i].Stats.Progress, len(bounds))
		if lowest == nil {
			lowest = floors
		}
		for partition, floor := range floors {
			lowest[partition] = min(lowest[partition], floor)
		}
	}

	for partition, b := range bounds {
		end := b.Start
		if lowest != nil {
			end = max(end, lowest[partition])
		}
		s.start, s.end = append(s.start, b.Start), append(s.end, end)
		s.Records += end - b.Start
		if end >= b.CompleteStart {
			s.Records -= b.Removed
		}
	}
}

// floorsOf returns a position for each partition, which is 0 where progress has none.
func floorsOf(progress []*datagrouppb.Progress, partitions int) []int64 {
	floors := make([]int64, partitions)
	for _, p := range progress {
		if int(p.Partition) < partitions {
			floors[p.Partition] = p.Floor
		}
	}
	return floors
}

// from returns the number of settled records in a partition from an offset on.
func (s *settledRecords) from(partition int32, offset int64) int64 {
	if int(partition) >= len(s.end) { // a new partition
		return 0
	}
	return max(s.end[partition]-max(offset, s.start[partition]), 0)
}

// addShareGroup adds g to Readers if g would lose records. A stream would lose all settled records, because it offers
// them to every new consumer. Any other group would lose what its slowest replay consumer has not read.
func (s *settledRecords) addShareGroup(g *status.ShareGroup) {
	if isStream(g) {
		s.addReader(g.Name, "stream", s.Records)
		return
	}

	var most int64
	for _, consumer := range g.Stats.Consumers {
		var unread int64
		for _, p := range consumer.Replay {
			unread += s.from(p.Partition, p.Floor)
		}
		most = max(most, unread)
	}
	s.addReader(g.Name, "replay", most)
}

func (s *settledRecords) addReader(name, kind string, unread int64) {
	if unread > 0 {
		s.Readers = append(s.Readers, api.BehindReader{Name: name, Kind: kind, Records: unread})
	}
}

// describeReader names a reader in an error.
func describeReader(r api.BehindReader) string {
	if r.Name == "" {
		return fmt.Sprintf("a Kafka group that you may not see (%d)", r.Records)
	}
	kind := map[string]string{"kafka": "Kafka group", "stream": "stream", "replay": "a replay consumer of"}[r.Kind]
	return fmt.Sprintf("%s '%s' (%d)", kind, r.Name, r.Records)
}

func getSettled(c *request.Caller, req *api.ObjectPath) (*api.SettledRecords, error) {
	s, err := findSettled(c, req.VHost, req.Name)
	if err != nil {
		return nil, err
	}
	return &s.SettledRecords, nil
}

// deleteSettled deletes the records that all share groups have settled. It needs the permission of Kafka's
// DeleteRecords, and force=true if a reader would lose records.
func deleteSettled(c *request.Caller, req *api.DeleteSettledRequest) (*api.SettledRecords, error) {
	var s *settledRecords
	err := c.WithConn(req.VHost, func(conn *broker.Conn) (err error) {
		if err := conn.AllowOperation(kernel.OpDelete, topology.KindTopic, req.Name); err != nil {
			return err
		}
		if s, err = findSettled(c, req.VHost, req.Name); err != nil {
			return err
		}

		if len(s.Readers) > 0 && !req.Force {
			names := make([]string, len(s.Readers))
			for i, r := range s.Readers {
				names[i] = describeReader(r)
			}
			return rest.BadRequest("nothing was deleted, because these readers would lose records: " +
				strings.Join(names, ", ") + "; use force to delete them anyway")
		}

		for partition, end := range s.end {
			if end == s.start[partition] {
				continue
			}
			if _, err := conn.DeleteRecords(c.Ctx, s.topic.ID, int32(partition), end); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return &s.SettledRecords, nil
}
