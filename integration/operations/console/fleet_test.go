package console

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/slow"
	"github.com/trivium-mq/trivium/integration/support/wait"
	"github.com/trivium-mq/trivium/protocols/admin/api"
)

// dialPump connects a device that may use only dev/pump/#, except dev/pump/secret/#, and subscribes it to filters.
func dialPump(t *testing.T, b *harness.Broker, clean bool, filters ...string) {
	t.Helper()
	b.API().Must(t, "PUT", "users/pump", `{"password":"secret","tags":"management"}`)
	b.API().Must(t, "PUT", "rules/%2F/pump", `{"mqtt":[{"effect":"allow","access":"readwrite","filter":"dev/{username}/#"},
		{"effect":"deny","access":"read","filter":"dev/pump/secret/#"}]}`)
	pump := b.DialMQTT(t, "pump", func(o *mqtt.ClientOptions) { o.SetUsername("pump").SetPassword("secret").SetCleanSession(clean) })
	for _, filter := range filters {
		harness.WaitToken(t, pump.Subscribe(filter, 1, nil))
	}
}

func TestDeniedSubscriptionsAreMarked(t *testing.T) {
	ofSession := map[string]string{
		"dev/pump/state":      "",
		"dev/all/cmd":         "all",
		"dev/pump/secret/key": "all",
		"dev/pump/secret/+":   "all",
		"other/#":             "all",
		"dev/+/cmd":           "some",
	}
	ofTopics := map[string]map[string]string{
		"dev/pump/state":      {"dev/pump/state": ""},
		"dev/all/cmd":         {"dev/all/cmd": "all", "dev/+/cmd": "all"},
		"dev/pump/secret/key": {"dev/pump/secret/key": "all", "dev/pump/secret/+": "all"},
	}
	for _, clean := range []bool{true, false} {
		t.Run(fmt.Sprint("clean=", clean), func(t *testing.T) {
			t.Parallel()
			b := harness.Start(t)
			dialPump(t, b, clean, slices.Collect(maps.Keys(ofSession))...)

			for _, sub := range harness.Get[api.MQTTSessionDetails](t, b.API(), "mqtt/sessions/%2F/pump").Details {
				if want := ofSession[sub.Filter]; sub.Denied != want || (sub.Decision != "") != (want != "") {
					t.Errorf("%s in the session: got %+v, want denied=%q, with the rule if so", sub.Filter, sub.SubscriptionDenial, want)
				}
			}
			for topic, want := range ofTopics {
				got := map[string]string{}
				for _, sub := range harness.Get[api.RouteTest](t, b.API(), "route-test/%2F?client_id=pump&mqtt_topic="+topic).Subscriptions {
					got[sub.Filter] = sub.Denied
				}
				if !maps.Equal(got, want) {
					t.Errorf("the denials in the route test of %s: got %v, want %v", topic, got, want)
				}
			}

			own := b.API().As("pump", "secret").Must(t, "GET", "mqtt/sessions/%2F/pump", nil)
			if !strings.Contains(own, `"denied":"all"`) || strings.Contains(own, "decision") {
				t.Errorf("the session as its user sees it: got %s, want the denial without the rule", own)
			}
			harness.ExpectOutput(t, 0, []string{"explain", "dev/pump/secret/key", "--url", "http://" + b.HTTP},
				"Denied to pump (dev/pump/secret/key)", "dev/pump/secret/#")
		})
	}
}

func TestDeniedDeliveryIsAnEventAndAProblem(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	dialPump(t, b, true, "dev/all/cmd", "dev/pump/#")
	controller := b.DialMQTT(t, "controller")
	events := func() string { return b.API().Must(t, "GET", "client-events?client_id=pump", nil) }
	problems := func() string { return b.API().Must(t, "GET", "problems", nil) }

	harness.WaitToken(t, controller.Publish("dev/pump/secret/key", 1, false, "x"))
	wait.Contains(t, "the events", "the subscription 'dev/pump/#' misses", events)
	if got := events() + problems(); strings.Contains(got, "secret") || strings.Contains(got, "are denied") {
		t.Errorf("after a wide filter has missed a message: got %s, want neither its topic nor a problem", got)
	}

	harness.WaitToken(t, controller.Publish("dev/all/cmd", 1, false, "x"))
	wait.Contains(t, "the problems", "the subscription 'dev/all/cmd' gets no messages", problems)
}

func TestRouteTestListsTheNearestSubscription(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	b.API().Must(t, "PUT", "queues/%2F/alarms", `{"durable":true}`)
	b.API().Must(t, "POST", "bindings/%2F/e/amq.topic/q/alarms", `{"routing_key":"plant/+/alarm"}`)
	dialPump(t, b, false, "dev/pump/config", "dev/pump/cmnd")

	got := harness.Get[api.RouteTest](t, b.API(), "route-test/%2F?mqtt_topic=dev/pump/cmd")

	if len(got.NearestSubscriptions) != 2 || got.NearestSubscriptions[0].Filter != "dev/pump/cmnd" || len(got.Nearest) > 0 {
		t.Errorf("got %+v, want dev/pump/cmnd as the nearest, and no unrelated binding", got)
	}
	b.API().Must(t, "PUT", "users/other", `{"password":"secret","tags":"management"}`)
	b.API().Must(t, "PUT", "permissions/%2F/other", `{"configure":".*","write":".*","read":".*"}`)
	if got := b.API().As("other", "secret").Must(t, "GET", "route-test/%2F?mqtt_topic=dev/pump/cmd", nil); strings.Contains(got, "cmnd") {
		t.Errorf("another user's route test: got %s, want none of the device's filters", got)
	}
}

func TestDeletedSessionIsNoTakeover(t *testing.T) {
	t.Parallel()
	for _, isConnected := range []bool{true, false} {
		id := harness.Name("device")
		device := shared.DialMQTT(t, id, persistent)
		if !isConnected {
			device.Disconnect(1000)
		}

		guest().Expect(t, http.StatusNoContent, "DELETE", "mqtt/sessions/%2F/"+id, "")

		events := func() string { return guest().Must(t, "GET", "client-events?client_id="+id, nil) }
		wait.Contains(t, "the events", `"disconnected"`, events)
		if got := events(); !strings.Contains(got, `"session_deleted"`) || strings.Contains(got, "taken over") {
			t.Errorf("connected=%v: got the events %s, want a deletion and no takeover", isConnected, got)
		}
	}
}

func TestRetainedTopicsAreListedInParts(t *testing.T) {
	slow.Skip(t)
	t.Parallel()
	const devices = 26_000
	b := harness.Start(t)
	retainStates(t, b.DialMQTT(t, "gateway"), devices)
	list := func(query string) (topics []string) {
		for after := ""; ; {
			page := harness.Get[api.RetainedTopics](t, b.API(), "mqtt/retained-topics/%2F?after="+url.QueryEscape(after)+query)
			topics, after = append(topics, page.Topics...), page.After
			if after == "" {
				return topics
			}
		}
	}

	if all := list(""); len(all) != devices || len(slices.Compact(slices.Sorted(slices.Values(all)))) != devices {
		t.Errorf("got %d topics, want each of %d once", len(all), devices)
	}
	if got, want := list("&search=DEV-9999/"), []string{"devices/dev-9999/state"}; !slices.Equal(got, want) {
		t.Errorf("a search: got %v, want %v", got, want)
	}

	named := "mqtt/retained/%2F?topic=devices/dev-7/state&topic=none&topic=devices/dev-3/state"
	if got, want := harness.Get[browsePage](t, b.API(), named).payloads(), `{"device":7} {"device":3}`; got != want {
		t.Errorf("the messages of named topics: got %s, want %s", got, want)
	}
	b.API().Expect(t, http.StatusBadRequest, "GET", "mqtt/retained/%2F?topic=devices/%23", nil)
}

func TestWatchSearchesAndKeepsWholePayloads(t *testing.T) {
	t.Parallel()
	root := harness.Name("watched")
	response, err := guest().Open("GET", "mqtt/topics/%2F?seconds=45&whole=BIRTH&search="+strings.ToUpper(root)+"/in", nil)
	harness.Must(t, err)
	defer response.Body.Close()
	lines := bufio.NewScanner(response.Body)
	lines.Scan() // the watch has begun

	device, long := shared.DialMQTT(t, root), strings.Repeat("x", 1000)
	harness.WaitToken(t, device.Publish(root+"/out", 1, false, long))
	harness.WaitToken(t, device.Publish(root+"/in/BIRTH", 1, false, long))
	harness.WaitToken(t, device.Publish(root+"/in/state", 1, true, long))

	got := map[string]string{}
	for got["/in/state"] == "" && lines.Scan() {
		var line api.TopicActivityLine
		harness.Must(t, json.Unmarshal(lines.Bytes(), &line))
		for _, a := range line.Topics {
			got[strings.TrimPrefix(a.Topic, root)] = fmt.Sprint(len(a.Payload), " bytes, retain=", a.Retain)
		}
	}
	want := map[string]string{"/in/BIRTH": "1000 bytes, retain=false", "/in/state": "250 bytes, retain=true"}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
