package pubsub

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// retainMany retains a message on each of the topics root/0000, root/0001 and so on.
func retainMany(t *testing.T, root string, count int) {
	t.Helper()
	var lines strings.Builder
	for i := range count {
		fmt.Fprintf(&lines, `{"mqtt_topic":"%s/%04d","payload":"on"}`+"\n", root, i)
	}
	publishLines(t, lines.String(), arguments("pub", "mqtt", "--json", "--retain"))
}

func countRetained(t *testing.T, root string) int {
	t.Helper()
	return strings.Count(manage(t, "retained", "list", root+"/#", "--limit", "0"), root+"/")
}

func TestRetainedDeleteTakesAllThatMatchAndTellsQueues(t *testing.T) {
	const messages = 2500 // several batches
	root, other := harness.Name("lamps"), harness.Name("doors")
	retainMany(t, root, messages)
	retainMany(t, other, 3)
	_, ch := shared.DialAMQP(t)
	harness.Declare(t, ch, root, root+".#")

	path := "mqtt/retained/%2F?filter=" + root + "/%2B"
	preview := shared.API().Expect(t, http.StatusOK, "DELETE", path+"&dry_run=count", nil)
	shared.API().Expect(t, http.StatusConflict, "DELETE", fmt.Sprint(path, "&max_discard=", messages-1), nil)
	out := manage(t, "retained", "delete", root+"/+")

	if want := fmt.Sprint(`"messages":`, messages); !strings.Contains(preview, want) {
		t.Errorf("preview: got %s, want %s", preview, want)
	}
	if want := fmt.Sprintf("deleted: %d\n", messages); !strings.Contains(out, want) {
		t.Errorf("output: got %q, want %q", out, want)
	}
	if left, spared := countRetained(t, root), countRetained(t, other); left != 0 || spared != 3 {
		t.Errorf("got %d matching and %d other messages, want 0 and 3", left, spared)
	}
	if q, err := ch.QueueDeclarePassive(root, true, false, false, false, nil); err != nil || q.Messages != messages {
		t.Errorf("empty messages in the bound queue: got %d and %v, want %d", q.Messages, err, messages)
	}
}

func TestRetainedDeleteStopsAtADenialAndSaysHowFarItGot(t *testing.T) {
	root, user := harness.Name("lamps"), harness.Name("user")
	retainMany(t, root, 30)
	api := shared.API()
	api.Must(t, "PUT", "users/"+user, `{"password":"secret","tags":"management"}`)
	api.Must(t, "PUT", "permissions/%2F/"+user, `{"configure":"","write":".*","read":".*"}`)
	api.Must(t, "PUT", "topic-permissions/%2F/"+user, `{"exchange":"amq.topic","write":"00[01].$","read":"[^5]$"}`)

	harness.ExpectOutput(t, 1, []string{
		"retained", "delete", root + "/#", "--url", "http://" + shared.HTTP, "--user", user, "--password", "secret",
	}, root+"/0020", "deleted: 18")

	if got := countRetained(t, root); got != 12 {
		t.Errorf("messages left: got %d, want the ten from the denied one on and the two that the user may not read", got)
	}
}

func TestRetainedDeleteCountsWhatAFullQueueHasRefused(t *testing.T) {
	const messages = 1500
	root := harness.Name("lamps")
	retainMany(t, root, messages)
	api := shared.API()
	api.Must(t, "PUT", "queues/%2F/"+root, `{"durable":true,"arguments":{"x-max-length":10,"x-overflow":"reject-publish"}}`)
	api.Must(t, "POST", "bindings/%2F/e/amq.topic/q/"+root, `{"routing_key":"`+root+`.#"}`)

	_, answer := api.Call(t, "DELETE", "mqtt/retained/%2F?filter="+root+"/%2B", nil)

	gone := messages - countRetained(t, root)
	if want := fmt.Sprintf(`deleted: %d"`, gone); gone <= 10 || !strings.Contains(answer, want) {
		t.Errorf("got %s with %d messages gone, want that count, and more than the queue has taken", answer, gone)
	}
}

func TestDeletionOfRetainedMessagesNeedsAFilter(t *testing.T) {
	root := harness.Name("lamps")
	retainMany(t, root, 1)

	for _, query := range []string{"", "?filter=", "?filter=a%23b"} {
		shared.API().Expect(t, http.StatusBadRequest, "DELETE", "mqtt/retained/%2F"+query, nil)
	}

	if got := countRetained(t, root); got != 1 {
		t.Errorf("messages left: got %d, want 1", got)
	}
}
