package java

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

var clientCheck = regexp.MustCompile(`(?m)^    void (\w+)\(\)`)

// Each subtest is a method of ClientChecks.java.
func TestKafkaClient(t *testing.T) {
	needJava(t)
	b := harness.Start(t)
	jvm := harness.StartKafkaTools(t, harness.SmallJVM...)

	checks := clientCheck.FindAllStringSubmatch(read(t, "kafka/src/main/java/ClientChecks.java"), -1)
	if len(checks) == 0 {
		t.Fatal("ClientChecks.java has no checks")
	}

	for _, check := range checks {
		t.Run(check[1], func(t *testing.T) { jvm.Run(t, "ClientChecks", b.Kafka, check[1]) })
	}
}

// toolClasses holds the class that each script of Kafka's distribution runs.
var toolClasses = map[string]string{
	"kafka-acls.sh":                   "org.apache.kafka.tools.AclCommand",
	"kafka-broker-api-versions.sh":    "org.apache.kafka.tools.BrokerApiVersionsCommand",
	"kafka-configs.sh":                "org.apache.kafka.tools.ConfigCommand",
	"kafka-console-consumer.sh":       "org.apache.kafka.tools.consumer.ConsoleConsumer",
	"kafka-console-share-consumer.sh": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
	"kafka-consumer-groups.sh":        "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
	"kafka-get-offsets.sh":            "org.apache.kafka.tools.GetOffsetShell",
	"kafka-groups.sh":                 "org.apache.kafka.tools.GroupsCommand",
	"kafka-log-dirs.sh":               "org.apache.kafka.tools.LogDirsCommand",
	"kafka-metadata-quorum.sh":        "org.apache.kafka.tools.MetadataQuorumCommand",
	"kafka-share-groups.sh":           "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
	"kafka-topics.sh":                 "org.apache.kafka.tools.TopicCommand",
	"kafka-transactions.sh":           "org.apache.kafka.tools.TransactionsCommand",
}

func TestKafkaTools(t *testing.T) {
	needJava(t)
	b := harness.Start(t)
	jvm := harness.StartKafkaTools(t, harness.SmallJVM...)

	run := func(command, want string) {
		t.Helper()
		words := strings.Fields(command)
		output := jvm.Run(t, append([]string{toolClasses[words[0]], "--bootstrap-server", b.Kafka}, words[1:]...)...)
		// Some tools print an exception and exit with status 0.
		if !regexp.MustCompile(want).MatchString(squeeze(output)) || strings.Contains(output, "Exception") {
			t.Errorf("%s printed:\n%s\nwant a match of %q", command, output, want)
		}
	}

	b.API().Must(t, http.MethodPut, "/api/topics/%2F/clicks", map[string]any{"partitions": 12, "placement": "spread"})
	run("kafka-topics.sh --describe --topic clicks", "PartitionCount: 12 .*placement=spread")
	run("kafka-topics.sh --create --topic orders --config retention.bytes=1000000", "Created topic orders")
	run("kafka-topics.sh --list", "clicks orders")
	run("kafka-configs.sh --alter --topic orders --add-config retention.ms=3600000", "Completed updating")
	run("kafka-configs.sh --describe --topic orders", "retention.ms=3600000")
	run("kafka-configs.sh --alter --group audit --add-config share.auto.offset.reset=earliest,share.order.by=none",
		"Completed updating")
	run("kafka-configs.sh --describe --group audit", "share.auto.offset.reset=earliest")

	producer := b.DialKafka(t, kgo.DefaultProduceTopic("orders"), kgo.TransactionalID("shop"))
	harness.Must(t, producer.BeginTransaction())
	harness.Must(t, producer.ProduceSync(t.Context(), kgo.StringRecord("A-1"), kgo.StringRecord("A-2")).FirstErr())
	run("kafka-transactions.sh list", `shop \d+ \d+ Ongoing`)
	run("kafka-transactions.sh describe --transactional-id shop", "Ongoing .* orders-0")
	harness.Must(t, producer.EndTransaction(t.Context(), kgo.TryCommit))
	run("kafka-get-offsets.sh --topic orders", "orders:0:3")

	run("kafka-console-consumer.sh --topic orders --group billing --from-beginning --max-messages 1", "A-1")
	run("kafka-consumer-groups.sh --describe --group billing", "billing orders 0 1 3 2")
	run("kafka-consumer-groups.sh --reset-offsets --to-earliest --execute --group billing --topic orders", "billing orders 0 0")
	run("kafka-console-share-consumer.sh --topic orders --group audit --max-messages 2", "A-1 A-2")
	run("kafka-share-groups.sh --describe --group audit", `audit orders 0 [23] 0`)
	run("kafka-share-groups.sh --reset-offsets --to-earliest --execute --group audit --topic orders", "audit orders 0 0")
	run("kafka-groups.sh --list", "audit Share share")
	run("kafka-share-groups.sh --delete --group audit", "successful")
	run("kafka-consumer-groups.sh --delete --group billing", "successful")

	run("kafka-configs.sh --alter --user billing --add-config SCRAM-SHA-512=[iterations=8192,password=secret]",
		"Completed updating")
	run("kafka-configs.sh --describe --user billing", "SCRAM-SHA-512=iterations=8192")
	run(
		"kafka-acls.sh --add --allow-principal User:billing --consumer --topic ord --group billing --resource-pattern-type prefixed",
		"Adding ACLs",
	)

	run("kafka-acls.sh --list --topic orders --resource-pattern-type match",
		`name=ord, patternType=PREFIXED.*User:billing, host=\*, operation=READ`)
	billing := b.DialKafka(t, kgo.SASL(scram.Auth{User: "billing", Pass: "secret"}.AsSha512Mechanism()),
		kgo.ConsumeTopics("orders"))
	_, err := harness.Records(t.Context(), billing, 2)
	harness.Must(t, err)
	run("kafka-acls.sh --remove --force --topic ord --resource-pattern-type prefixed", "")
	run("kafka-acls.sh --list --topic orders --resource-pattern-type match", "^$")
	run("kafka-configs.sh --alter --user billing --delete-config SCRAM-SHA-512", "Completed updating")

	run("kafka-broker-api-versions.sh", `Produce\(0\)`)
	run("kafka-log-dirs.sh --describe --topic-list orders", `"partition":"orders-0"`)
	run("kafka-metadata-quorum.sh describe --status", `LeaderId: \d`)
	run("kafka-topics.sh --delete --topic orders", "")
	run("kafka-topics.sh --list", "clicks$")
}
