package shovels

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestFilterSelectsCopiesAndCountsTheOthers(t *testing.T) {
	a, c := guest(t, shared), dial(t, shared)
	exchange, topic, name := c.fanout(), harness.Name("topic"), harness.Name("devices")
	a.Must(t, "PUT", "topics/%2F/"+topic, object{"partitions": 1})

	for destination, source := range map[string][]string{
		"exchange=" + exchange:      {"src-exchange=" + exchange},
		"kafka_topic=" + topic:      {"src-protocol=kafka", "src-topic=" + topic},
		"mqtt_topic=" + name + "/1": {"src-protocol=mqtt", "src-topic=" + name + "/+"},
	} {
		shovel, target := harness.Name("shovel"), c.queue(nil)
		trivium(t, shared, 0, "",
			append([]string{"shovel", "set", shovel, "dest-queue=" + target, "--field", "level=high"}, source...)...)
		for _, body := range []string{`{"level":"low"}`, `{"level":"high"}`, "no JSON"} {
			a.Must(t, "POST", "publish/%2F?"+destination, body)
		}

		a.await(shovel, "all outcomes", func(s status) bool { return s.Forwarded == 1 && s.Filtered == 2 && s.idle() })
		c.expect(target, `{"level":"high"}`)
	}
}

func TestComparisonSelectsTheSameInShovelsMovesAndSearches(t *testing.T) {
	const hot, exact = `{"temp":100}`, `{"temp":30.0}`
	a, c := guest(t, shared), dial(t, shared)
	queue, copies, moved := c.queue(nil), c.queue(nil), c.queue(nil)
	exchange := c.fanout(queue)
	trivium(t, shared, 0, "", "shovel", "set", copies, "src-exchange="+exchange, "dest-queue="+copies, "--field", "temp>=30")
	c.publish(exchange, "", `{"temp":4}`, hot, `{"other":100}`, exact)

	found := a.Must(t, "GET", "logs/%2F/"+queue+"/search?field="+url.QueryEscape("temp>=30"), nil)
	trivium(t, shared, 0, "moved 2 messages", "queue", "move", queue, moved, "--field", "temp>=30")

	if got := strings.Count(found, "temp"); got != 2 || strings.Contains(found, "other") {
		t.Errorf("search: got %s, want two messages", found)
	}
	c.expect(moved, hot, exact)
	c.expect(copies, hot, exact)
}

func TestFilterCannotDiscardTheOnlyCopy(t *testing.T) {
	for _, source := range []string{
		`"src-queue":"q","src-filter":{"text":"a"}`,
		`"src-queue":"q","src-consumer-args":{"x-stream-offset":"first"},"src-filter":{"text":"a"}`,
		`"src-uri":"mqtt://host","src-topic":"$share/g/a","src-filter":{"text":"a"}`,
		`"src-exchange":"amq.topic","src-filter":{"txet":"a"}`,
	} {
		guest(t, shared).Expect(t, http.StatusBadRequest, "PUT", "parameters/shovel/%2F/invalid",
			`{"value":{"dest-queue":"target",`+source+`}}`)
	}
}
