package kafka

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/kernel"
)

// firstMetadataWithEpoch is the Metadata version that has leader epochs.
const firstMetadataWithEpoch = 7

// deadFollowerNotice makes librdkafka before 2.1, as in Debian 12, stop reading from a follower that has died. Those
// versions do not know leader epochs. They keep trying the follower for five minutes unless the leader changes, and ask
// for the topic's metadata every second. So after a broker process has ended, a connection gets a notice once per
// topic: Metadata reports no leader for the partitions that have an offline replica. The client's next request finds
// the leader again.
//
// A deadFollowerNotice belongs to the connection's reader.
type deadFollowerNotice struct {
	librdkafka bool
	ended      uint64                  // Config.EndedProcesses at the last request
	told       map[kernel.TopicID]bool // topics with a notice since ended last changed; nil before the first change
}

// identify records the client's library.
func (n *deadFollowerNotice) identify(cfg *Config, software string) {
	n.librdkafka = software == "librdkafka" || strings.HasPrefix(software, "confluent-kafka")
	n.ended = cfg.EndedProcesses()
}

// isDue reports whether the response to req must give the notice for a topic. give then changes only the partitions
// that have an offline replica.
func (n *deadFollowerNotice) isDue(cfg *Config, req *kmsg.MetadataRequest, topic kernel.TopicID) bool {
	if !n.librdkafka || req.Version >= firstMetadataWithEpoch || req.Topics == nil || cfg.Rack == "" {
		return false
	}

	if ended := cfg.EndedProcesses(); ended != n.ended {
		n.ended = ended
		n.told = map[kernel.TopicID]bool{}
	}
	return n.told != nil && !n.told[topic]
}

// give reports no leader for those partitions of topic that have an offline replica.
func (n *deadFollowerNotice) give(topic *kmsg.MetadataResponseTopic) {
	for i := range topic.Partitions {
		if p := &topic.Partitions[i]; len(p.OfflineReplicas) > 0 {
			p.Leader = -1
			p.ErrorCode = kerr.LeaderNotAvailable.Code
			n.told[topic.TopicID] = true
		}
	}
}
