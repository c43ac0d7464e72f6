package objects

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func TestHiddenAndUncommittedKafkaGroupsWouldLoseSettledRecords(t *testing.T) {
	topic := &status.Topic{Topic: &kernel.Topic{ID: kernel.TopicID{1}, Name: "orders", Partitions: 2}}
	other := &status.Topic{Topic: &kernel.Topic{ID: kernel.TopicID{2}, Name: "other", Partitions: 1}}
	group := func(name string, reads *status.Topic, offsets ...kafkaOffset) kafkaGroup {
		details := api.KafkaGroupDetails{KafkaGroup: api.KafkaGroup{Name: name}}
		return kafkaGroup{KafkaGroupDetails: details, topics: []*status.Topic{reads}, offsets: offsets}
	}

	all := []kafkaGroup{
		group("hidden", topic, kafkaOffset{topic, 0, 4}, kafkaOffset{topic, 1, 8}),
		group("done", topic, kafkaOffset{topic, 0, 10}, kafkaOffset{topic, 1, 9}),
		group("elsewhere", other),
		group("uncommitted", topic, kafkaOffset{topic, 0, 9}),
	}

	s := &settledRecords{topic: topic.Topic, start: []int64{0, 5}, end: []int64{10, 8}}
	s.addKafkaGroups(all, all[1:])
	if got, want := fmt.Sprint(s.Readers), "[{uncommitted kafka 4} { kafka 6}]"; got != want {
		t.Errorf("readers = %s, want %s", got, want)
	}
}
