package problem

import (
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/kernel"
)

func TestClusterIsComparedWithItsIntendedSize(t *testing.T) {
	for _, c := range []struct {
		members, seeds   string
		factor, intended int
		want             string
	}{
		{"", "a b c", 3, 0, ""},
		{"a", "", 3, 0, ""},
		{"a", "a", 3, 0, ""},
		{"a", "a b c", 3, 0, "cluster.join: b, c."},
		{"a", "a b c", 3, 1, ""},
		{"a", "a", 3, 3, "at least 3"},
		{"a b", "a b c", 3, 0, "cluster.join: c."},
		{"a b", "a", 3, 2, "two members"},
		{"a b d", "a b c", 3, 0, ""},
		{"a b c", "a b c d e", 3, 0, ""},
		{"a b c", "a b c", 5, 0, ""},
		{"a b c", "a b c d e", 5, 0, "cluster.join: d, e."},
	} {
		status := kernel.ClusterStatus{ReplicationFactor: c.factor}
		for address := range strings.FieldsSeq(c.members) {
			status.Nodes = append(status.Nodes, kernel.ClusterNode{Address: address})
		}

		got := fewNodes(&status, strings.Fields(c.seeds), c.intended)

		if (len(got) == 0) != (c.want == "") || (len(got) > 0 && !strings.Contains(got[0].Message, c.want)) {
			t.Errorf("problems of %+v: got %+v, want %q", c, got, c.want)
		}
	}
}

func TestOnlyASharedKafkaAddressIsAProblem(t *testing.T) {
	status := kernel.ClusterStatus{Nodes: []kernel.ClusterNode{
		{Name: "1", Listeners: map[string]string{"amqp": "mq:5672", "kafka": "mq1:9092", "kafka/ssl": "mq:9093"}},
		{Name: "2", Listeners: map[string]string{"amqp": "mq:5672", "kafka": "mq2:9092", "kafka/ssl": "MQ:9093"}},
	}}

	got := sharedAddresses(&status)

	if len(got) != 1 || !strings.Contains(got[0].Advice, "kafka.tls_advertise") {
		t.Errorf("problems: got %+v, want one about kafka.tls_advertise", got)
	}
}
