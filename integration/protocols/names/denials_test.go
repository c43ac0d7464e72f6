package names

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// logLines returns the number of the broker's log lines that contain all of the words.
func logLines(b *harness.Broker, words ...string) (n int) {
lines:
	for line := range strings.Lines(b.Output()) {
		for _, word := range words {
			if !strings.Contains(line, word) {
				continue lines
			}
		}
		n++
	}
	return n
}

func awaitLog(t *testing.T, b *harness.Broker, words ...string) {
	t.Helper()
	wait.Above(t, "the log has a line with "+strings.Join(words, ", "), 0, func() int { return logLines(b, words...) })
}

func denials(protocol string) string {
	return `trivium_permission_denials_total{protocol="` + protocol + `"}`
}

func TestDenialsAreLoggedAndCountedInAllProtocols(t *testing.T) {
	b := ownBroker(t, "--log-level", "warn")
	u := newUser(t, "shop", `^(orders|amq\.topic$)`, `^sensor\.`)
	harness.Must(t, full.produce(t, "payroll", "salary"))

	// Listings and choices between objects are not denials.
	admin := kadm.NewClient(u.kafka(t))
	_, err := admin.ListTopics(limited(t))
	harness.Must(t, err)
	_, err = admin.ListGroups(limited(t))
	harness.Must(t, err)
	harness.Must(t, u.declare(t, "orders", nil))
	device := u.subscriber(t, "sensor/1", false)

	if n := logLines(b, "permission denied") + int(shared.MetricOrZero(t, denials("kafka"))) + int(shared.MetricOrZero(t,
		denials("mqtt"))) + int(shared.MetricOrZero(t, denials("amqp"))); n > 0 {
		t.Fatalf("got %d denials for permitted requests, want none:\n%s", n, b.Output())
	}

	device.subscribe(t, "bank/#")
	awaitLog(t, b, "permission denied", "mqtt", "shop", "read", "bank/#")
	const repeats = 20
	for range repeats {
		device.Publish("door", 0, false, "open")
	}
	for range repeats {
		device.Publish(harness.Name("gate"), 0, false, "open")
	}
	awaitMetric(t, denials("mqtt"), 1+2*repeats)

	other := newUser(t, "clerk", "^orders", ".*")
	if other.produce(t, "payroll", "raise") == nil || other.declare(t, "payroll", nil) == nil {
		t.Fatal("a request without permission succeeded")
	}
	awaitLog(t, b, "permission denied", "kafka", "clerk", "payroll")
	awaitLog(t, b, "permission denied", "amqp", "clerk", "configure", "payroll")
	if kafka, amqp := int(shared.MetricOrZero(t, denials("kafka"))), int(shared.MetricOrZero(t, denials("amqp"))); kafka == 0 ||
		amqp != 1 {
		t.Errorf("got %d Kafka and %d AMQP denials, want at least 1 and exactly 1", kafka, amqp)
	}
	if same, all := logLines(b, "permission denied", "door"), logLines(b, "permission denied", "shop"); same != 1 || all != 10 {
		t.Errorf("got %d log lines for a repeated denial and %d for its user, want 1 and 10", same, all)
	}
}

func TestHTTPDenialsForTagOrVHostAreLoggedAndCounted(t *testing.T) {
	b, u := ownBroker(t), unlimitedUser(t)
	full.api().Must(t, http.MethodPut, "vhosts/other", object{})
	for i, c := range []struct{ method, path, logged string }{
		{http.MethodGet, "users", "administrator"},
		{http.MethodDelete, "policies/%2F/p", "policymaker"},
		{http.MethodGet, "queues/other", "other"},
		{http.MethodDelete, "connections/username/anna", "anna"},
	} {
		status, _ := u.api().Call(t, c.method, c.path, nil)
		if got := int(shared.MetricOrZero(t, denials("http"))); status != http.StatusUnauthorized || got != i+1 {
			t.Fatalf("%s %s: got status %d and %d denials, want 401 and %d", c.method, c.path, status, got, i+1)
		}
		awaitLog(t, b, "permission denied", string(u), c.logged)
	}
}

func TestAuditLogIgnoresLogLevel(t *testing.T) {
	b := ownBroker(t, "--log-level", "error")
	full.api().Must(t, http.MethodPut, "users/anna", object{"password": "secret", "tags": ""})
	awaitLog(t, b, "audit", "PUT /api/users/anna")
	harness.Must(t, full.declare(t, "orders", nil))
	_, err := full.channel(t).QueueDelete("orders", false, false, false)
	harness.Must(t, err)
	awaitLog(t, b, "audit", "queue.delete", "orders")
}

func TestExportOfPasswordHashesIsAudited(t *testing.T) {
	b := ownBroker(t)
	for _, path := range []string{"users?columns=name,tags", "users/guest?columns=name", "definitions/%2F", "whoami"} {
		full.api().Call(t, http.MethodGet, path, nil)
	}
	revealing := []string{
		"users",
		"users?columns=name,password_hash",
		"users?columns=scram_keys",
		"users/guest",
		"users/without-permissions",
		"definitions",
	}

	for _, path := range revealing {
		full.api().Call(t, http.MethodGet, path, nil)
	}
	awaitLog(t, b, "audit", "user.export_hashes", "guest", "/api/definitions")
	if got := logLines(b, "user.export_hashes"); got != len(revealing) {
		t.Errorf("got %d audit entries, want %d:\n%s", got, len(revealing), b.Output())
	}
}

func TestMovingShareGroupNeedsConfigurePermission(t *testing.T) {
	u, queue := unlimitedUser(t), harness.Name("jobs")
	harness.Must(t, full.declare(t, queue, nil))
	harness.PublishConfirmed(t, full.channel(t), "", queue, amqp.Publishing{Body: []byte("job")})
	alter := func(group string) error {
		req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
		req.GroupID = group
		req.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic:      queue,
			Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}},
		}}

		resp, err := req.RequestWith(limited(t), u.kafka(t))
		harness.Must(t, err)
		harness.Must(t, kerr.ErrorForCode(resp.ErrorCode))
		return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
	}

	deleteOffsets := func(group string) error {
		req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
		req.GroupID = group
		req.Topics = []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: queue}}
		resp, err := req.RequestWith(limited(t), u.kafka(t))
		harness.Must(t, err)
		harness.Must(t, kerr.ErrorForCode(resp.ErrorCode))
		return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}

	rewind := func(group string) int {
		status, _ := u.api().Call(t, http.MethodPost, "groups/%2F/"+group+"/rewind", object{"to": "start"})
		return status
	}

	harness.Must(t, alter(queue))
	harness.Must(t, alter("audit"))
	if status := rewind(queue); status != http.StatusNoContent {
		t.Errorf("rewind with configure: got status %d, want 204", status)
	}

	full.api().Must(t, http.MethodPut, "permissions/%2F/"+string(u), object{"configure": "^$", "write": ".*", "read": ".*"})
	if status := rewind(queue); status != http.StatusUnauthorized {
		t.Errorf("rewind without configure: got status %d, want 401", status)
	}

	for what, err := range map[string]error{
		"alter the queue": alter(queue),
		"alter a group":   alter("audit"),
		"delete offsets":  deleteOffsets("audit"),
	} {
		if !errors.Is(err, kerr.TopicAuthorizationFailed) {
			t.Errorf("%s without configure: got %v, want TOPIC_AUTHORIZATION_FAILED", what, err)
		}
	}

	deleted, err := kadm.NewClient(u.kafka(t)).DeleteGroups(limited(t), "audit")
	if err = errors.Join(err, deleted.Error()); !errors.Is(err, kerr.GroupAuthorizationFailed) {
		t.Errorf("delete a group without configure: got %v, want GROUP_AUTHORIZATION_FAILED", err)
	}

	// A consumer group's offsets are its own.
	group := harness.Name("readers")
	offsets := kadm.OffsetsFromRecords(kgo.Record{Topic: queue})
	harness.Must(t, kadm.NewClient(u.kafka(t)).CommitAllOffsets(limited(t), group, offsets))
	if status := rewind(group); status != http.StatusNoContent {
		t.Errorf("rewind of a consumer group with read: got status %d, want 204", status)
	}
}
