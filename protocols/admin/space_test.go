package admin

import (
	"fmt"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker/status"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

func TestHiddenAndUncommittedKafkaGroupsWouldLoseSettledRecords(t *testing.T) {
	topic := &status.Topic{Topic: &kernel.Topic{ID: kernel.TopicID{1}, Name: "orders"}}
	group := func(name string, assignment map[string][]int32, offsets ...kafkaOffset) kafkaGroup {
		details := api.KafkaGroupDetails{
			KafkaGroup:    api.KafkaGroup{Name: name},
			MemberDetails: []api.KafkaMember{{Assignment: assignment}},
		}
		return kafkaGroup{KafkaGroupDetails: details, offsets: offsets}
	}

	all := []kafkaGroup{
		group("hidden", nil, kafkaOffset{topic, 0, 4}),
		group("done", map[string][]int32{"orders": {0}}, kafkaOffset{topic, 0, 10}),
		group("elsewhere", map[string][]int32{"other": {0}}),
		group("uncommitted", map[string][]int32{"orders": {-1, 0, 1, 2}}, kafkaOffset{topic, 0, 9}),
	}

	s := &settledRecords{topic: topic.Topic, start: []int64{0, 5}, end: []int64{10, 8}}
	s.addKafkaGroups(all, all[1:])
	if got, want := fmt.Sprint(s.Readers), "[{uncommitted kafka 4} { kafka 6}]"; got != want {
		t.Errorf("readers = %s, want %s", got, want)
	}
}
