package serve

import (
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestOrdinaryMistakesGetAnAnswerThatHelps(t *testing.T) {
	b := harness.Start(t)
	t.Setenv("TRIVIUM_URL", "http://"+b.HTTP)
	command(t, 0, "queue create jobs")
	command(t, 0, "user create app secret")

	for _, c := range []struct {
		line string
		code int
		want string
	}{
		{"queue ls", 0, "jobs"},
		{"queue lst", 2, "did you mean list?"},
		{"config chek", 2, "did you mean check?"},
		{"list queues", 2, "did you mean queue list?"},
		{"rule allow --help", 0, "transactional_id  a name, a prefix or *    write, describe, all"},
		{"rule allow app mqtt write home/#", 2, `not "write"; usage: trivium rule allow NAME ACCESS RESOURCE`},
		{"rule allow app write topic home/#", 0, "MQTT topics need the resource mqtt"},
		{"binding create amq.topic jobs home/#", 2, "--key 'home/+/temperature'"},
		{"binding create amq.topic jobs", 0, "The empty key matches no MQTT topic."},
		{"binding create amq.direct jobs --key home.*", 0, "a direct exchange takes * and # literally"},
		{"queue create a --argument x-message-tll=5000", 0, "'x-message-tll' is unknown, and has no effect"},
		{"queue create b --argument x-delivery-limit=3", 1, "needs --type quorum"},
		{"pub -p mqtt home/+/temperature 1 --server " + b.MQTT, 1, "only for subscribing"},
		{"sub -p kafka jobs --count 1 --timeout 100ms --server " + b.Kafka, 1, "add --from-beginning"},
	} {
		command(t, c.code, c.line, c.want)
	}
}
