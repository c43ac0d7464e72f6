package console

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestMQTTSessions(t *testing.T) {
	t.Parallel()
	id := harness.Name("device")
	device := shared.DialMQTT(t, id, persistent)
	harness.WaitToken(t, device.Subscribe(id+"/#", 1, nil))
	device.Disconnect(1000)
	harness.WaitToken(t, shared.DialMQTT(t, harness.Name("publisher")).Publish(id+"/a", 1, false, "m"))

	list := "mqtt/sessions?columns=connected,subscriptions,messages_ready&name=" + id
	wait.Equal(t, "the session is offline with one message", `[{"connected":false,"messages_ready":1,"subscriptions":1}]`,
		func() string {
			return guest().Expect(t, http.StatusOK, "GET", list, "")
		})

	stranger, _ := addUser(t, ".*")
	if got := stranger.Expect(t, http.StatusOK, "GET", list, ""); got != "[]" {
		t.Errorf("another user's list: got %s, want none", got)
	}

	session := "mqtt/sessions/%2F/" + id
	stranger.Expect(t, http.StatusNotFound, "GET", session, "")
	stranger.Expect(t, http.StatusNotFound, "DELETE", session, "")

	device = shared.DialMQTT(t, id, persistent)
	if got := harness.Get[[]struct{}](t, guest(), "connections?search="+id); len(got) != 1 {
		t.Errorf("search of connections by client ID: got %d, want 1", len(got))
	}
	guest().Expect(t, http.StatusNoContent, "DELETE", session, "")
	wait.For(t, "the client is disconnected", func() bool { return !device.IsConnectionOpen() })
	guest().Expect(t, http.StatusNotFound, "GET", session, "")
}

// A session's filters may name its device, which other users must not learn.
func TestListingsHideTheSubscriptionsOfSessions(t *testing.T) {
	t.Parallel()
	owner, name := addUser(t, ".*")
	stranger, _ := addUser(t, ".*")
	id := harness.Name("device")
	device := shared.DialMQTT(t, id, persistent, func(o *mqtt.ClientOptions) { o.SetUsername(name).SetPassword("secret") })
	harness.WaitToken(t, device.Subscribe(id+"/#", 1, nil))

	for _, c := range []harness.API{owner, guest()} {
		if got := c.Expect(t, http.StatusOK, "GET", "mqtt/sessions/%2F/"+id, ""); !strings.Contains(got, id+"/#") {
			t.Errorf("the session as its owner or an administrator sees it: got %s, want its filter", got)
		}
	}

	for _, list := range []string{"groups", "topics", "queues", "consumers", "mqtt/sessions"} {
		if got := stranger.Expect(t, http.StatusOK, "GET", list, ""); strings.Contains(got, id) {
			t.Errorf("%s that another user sees: got %s, want none with %s", list, got, id)
		}
	}
}

func TestRetainedMessages(t *testing.T) {
	t.Parallel()
	root := harness.Name("retained")
	publisher := shared.DialMQTT(t, root)
	for _, name := range []string{"a", "b", "c"} {
		harness.WaitToken(t, publisher.Publish(root+"/"+name, 1, true, name))
	}
	path := "mqtt/retained/%2F?filter=" + url.QueryEscape(root+"/#")
	check := func(c harness.API, query, want string, more bool) {
		t.Helper()
		if page := harness.Get[browsePage](t, c, path+query); page.payloads() != want || page.More != more {
			t.Errorf("retained messages%s: got %q, more=%v; want %q, more=%v", query, page.payloads(), page.More, want, more)
		}
	}

	check(guest(), "&count=2", "a b", true)
	check(guest(), "&count=2&after="+root+"/b", "c", false)
	guest().Expect(t, http.StatusBadRequest, "GET", "mqtt/retained/%2F?filter=a%23b", "")

	stranger, _ := addUser(t, "^other$")
	stranger.Expect(t, http.StatusUnauthorized, "GET", path, "")
	limited, name := addUser(t, ".*")
	guest().Expect(t, http.StatusCreated, "PUT", "topic-permissions/%2F/"+name,
		`{"exchange":"amq.topic","write":"^$","read":"\\.b$"}`)
	check(limited, "&count=1", "b", false)

	retained := "mqtt/retained/%2F/" + url.PathEscape(root+"/b")
	limited.Expect(t, http.StatusUnauthorized, "DELETE", retained, "")
	guest().Expect(t, http.StatusNoContent, "DELETE", retained, "")
	check(guest(), "", "a c", false)
}
