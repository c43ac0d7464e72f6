package http

import (
	"fmt"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestPurgedQueueShowsItsSizeUntilSettledRecordsAreDeleted(t *testing.T) {
	const size = 10_000
	api, name := shared.API(), harness.Name("space")
	queue, topic := "/api/queues/%2F/"+name, "/api/topics/%2F/"+name
	_, ch := shared.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	_, err := ch.QueueDeclare(name, true, false, false, false, nil)
	harness.Must(t, err)
	publish := func(n int) {
		for range n {
			harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: harness.Incompressible(size)})
		}
	}

	publish(10)
	api.Must(t, "DELETE", queue+"/contents", nil)
	awaitFields(t, api, queue, map[string]float64{"messages": 0, "message_bytes": 0})

	for _, path := range []string{queue, topic} {
		wait.AtLeast(t, "disk_bytes of "+path, 10*size, func() float64 {
			return number(harness.Get[object](t, api, path), "disk_bytes")
		})
		wait.Above(t, "oldest_record_age_ms of "+path, 0, func() float64 {
			return number(harness.Get[object](t, api, path), "oldest_record_age_ms")
		})
	}

	disk := number(harness.Get[object](t, api, topic), "disk_bytes")
	labels := fmt.Sprintf(`{kind="plain",topic=%q,vhost="/"} `, name)
	wantLines(t, scrape(t, []harness.Addresses{shared}),
		fmt.Sprint("trivium_topic_disk_bytes", labels, disk), "trivium_topic_records_published_total"+labels+"10")

	publish(2)
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: name, At: 4, LeaderEpoch: -1})
	harness.Must(t, kadm.NewClient(shared.DialKafka(t)).CommitAllOffsets(t.Context(), name+"-audit", offsets))
	awaitFields(t, api, topic+"/settled", map[string]float64{"records": 10})

	command := []string{"queue", "delete-settled", name, "--url", "http://" + shared.HTTP}
	harness.ExpectOutput(t, 1, command, "Kafka group '"+name+"-audit' (6)")
	harness.ExpectOutput(t, 0, append(command, "--force", "--dry-run"), name+"-audit")
	awaitFields(t, api, topic, map[string]float64{"messages": 12})

	api.Must(t, "PUT", "/api/users/"+name, object{"password": "secret-password", "tags": "management"})
	api.Must(t, "PUT", "/api/permissions/%2F/"+name, object{"configure": "^$", "write": ".*", "read": ".*"})
	if status, body := api.As(name, "secret-password").Call(t, "DELETE",
		topic+"/settled?force=true", nil); !strings.Contains(body, "refused") {
		t.Errorf("deletion without configure permission: got %d %s, want a refusal", status, body)
	}
	api.Must(t, "DELETE", "/api/users/"+name, nil)

	harness.ExpectOutput(t, 0, append(command, "--force"))
	awaitFields(t, api, topic, map[string]float64{"messages": 2})
	if got := number(awaitFields(t, api, queue, map[string]float64{"messages": 2}), "disk_bytes"); got < 2*size || got > 3*size {
		t.Errorf("disk_bytes after the deletion = %v, want the size of two messages of %d bytes", got, size)
	}
	api.Must(t, "DELETE", queue, nil)
}

func TestStreamHasNoSettledRecords(t *testing.T) {
	api, name := shared.API(), harness.Name("space")
	_, ch := shared.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	_, err := ch.QueueDeclare(name, true, false, false, false, amqp.Table{"x-queue-type": "stream"})
	harness.Must(t, err)
	harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{Body: []byte("kept")})

	api.Must(t, "DELETE", "/api/topics/%2F/"+name+"/settled?force=true", nil)
	awaitFields(t, api, "/api/topics/%2F/"+name, map[string]float64{"messages": 1})
	api.Must(t, "DELETE", "/api/queues/%2F/"+name, nil)
}
