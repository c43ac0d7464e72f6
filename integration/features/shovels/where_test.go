package shovels

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestWhereSelectsTheSameEverywhere(t *testing.T) {
	t.Parallel()
	const hot, shaking, cut = `{"value":81}`, `{"kind":"vibration","value":3}`, `{"value":95,"unit":`
	a, c, site := guest(t, shared), dial(t, shared), harness.Name("site")
	queue, copies, moved, replayed := c.queue(nil), c.queue(nil), c.queue(nil), c.queue(nil)
	where := "topic matches '" + site + "/+' and (value > 80 or not kind <> 'vibration')"
	harness.Must(t, c.QueueBind(queue, site+"/#", "amq.topic", false, nil))
	trivium(t, shared, 0, "", "shovel", "set", copies, "src-protocol=mqtt", "src-topic="+site+"/#", "dest-queue="+copies, "--where", where)
	device := shared.DialMQTT(t, site)

	for _, body := range []string{`{"value":4}`, hot, cut, `{}`, shaking} {
		harness.WaitToken(t, device.Publish(site+"/press", 1, false, body))
	}
	harness.WaitToken(t, device.Publish(site+"/press/old", 1, false, hot))

	c.expect(copies, hot, shaking)
	found := a.Must(t, "GET", "logs/%2F/"+queue+"/search?where="+url.QueryEscape(where), nil)
	if strings.Count(found, `"payload":`) != 2 || !strings.Contains(found, `"undecoded":1`) {
		t.Errorf("search: got %s, want two messages and one that is undecoded", found)
	}
	found = trivium(t, shared, 0, shaking, "find", "--where", where)
	if strings.Contains(found, cut) {
		t.Errorf("find: got %s, want no truncated payload", found)
	}
	trivium(t, shared, 0, "replayed 2 messages", "queue", "replay", queue, replayed, "--yes", "--where", where)
	trivium(t, shared, 0, "moved 2 messages", "queue", "move", queue, moved, "--where", where)
	c.expect(replayed, hot, shaking)
	c.expect(moved, hot, shaking)
}

func TestMistypedConditionsAreRefused(t *testing.T) {
	t.Parallel()
	a, queue := guest(t, shared), dial(t, shared).queue(nil)
	set := []string{"shovel", "set", queue, "src-exchange=amq.fanout", "dest-queue=" + queue}

	for _, command := range [][]string{set, {"queue", "move", queue, "other"}, {"queue", "search", queue}, {"find"}} {
		trivium(t, shared, 1, "position 11", append(command, "--where", "value > 8 && a = 1")...)
		trivium(t, shared, 2, "empty condition", append(command, "--where", "")...)
		trivium(t, shared, 2, "one --where", append(command, "--where", "a = 1", "--where", "b = 2")...)

		args := append(command, "--field", "value>80 OR kind=x", "--url", "http://"+shared.HTTP)
		output, code := harness.Command(t, harness.Timeout, args...)
		if code == 0 || !strings.Contains(output, "use --where") {
			t.Errorf("%s with OR in --field: got exit code %d and %q, want a refusal that names --where", command, code, output)
		}
	}
	a.Expect(t, http.StatusNotFound, "GET", statusPath(queue), nil)
}

func TestStoredFilterWithASecondConditionKeepsRunningAndWarns(t *testing.T) {
	t.Parallel()
	a, c := guest(t, shared), dial(t, shared)
	filter := object{"fields": []object{{"name": "value", "operator": ">", "value": "80 OR kind=vibration"}}}

	name := a.shovel(object{"src-exchange": c.fanout(), "dest-queue": c.queue(nil), "src-filter": filter})

	a.await(name, "a warning", func(s status) bool { return s.State == "running" && strings.Contains(s.Warning, "--where") })
}
