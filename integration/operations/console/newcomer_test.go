package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	mqtt "github.com/eclipse/paho.mqtt.golang"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

// TestBrowserLeadsANewUser opens an empty broker in Chromium, and finds a mistyped binding;
// see integration/support/clients/console_newcomer.js.
func TestBrowserLeadsANewUser(t *testing.T) {
	harness.NeedProgram(t, "chromium")
	for _, pkg := range []string{"playwright-core", "axe-core", "mqtt"} {
		harness.NeedNode(t, pkg)
	}
	t.Parallel()
	b := harness.StartAlone(t)
	harness.Client(t, 10*time.Minute, "node", "console_newcomer.js", b.HTTP, b.MQTT)
}

func TestOverviewCountsAndNamesMQTTPublishesThatReachNobody(t *testing.T) {
	for name, filters := range map[string][]string{
		"no subscription":             nil,
		"sessions with other filters": {"scooters/s2/telemetry", "scooters/+/alarm"},
	} {
		t.Run(name, func(t *testing.T) {
			b := harness.Start(t)
			b.API().Must(t, "PUT", "queues/%2F/telemetry", `{"durable":true}`)
			b.API().Must(t, "POST", "bindings/%2F/e/amq.topic/q/telemetry", `{"routing_key":"scooter/+/telemetry"}`)
			b.API().Must(t, "PUT", "users/viewer", `{"password":"secret","tags":"management"}`)
			b.API().Must(t, "PUT", "users/monitor", `{"password":"secret","tags":"monitoring"}`)
			backend := b.DialMQTT(t, "backend", func(o *mqtt.ClientOptions) { o.SetCleanSession(false) })
			for _, filter := range filters {
				harness.WaitToken(t, backend.Subscribe(filter, 1, nil))
			}

			device := b.DialMQTT(t, "device")
			if filters != nil {
				harness.WaitToken(t, device.Publish(filters[0], 1, false, "1"))
			}
			for range 20 {
				harness.WaitToken(t, device.Publish("scooters/s1/telemetry", 1, false, "1"))
			}

			monitor := b.API().As("monitor", "secret")
			for _, want := range []string{`"drop_unroutable":20,`, `{"vhost":"/","mqtt_topic":"scooters/s1/telemetry"`} {
				wait.Contains(t, "the overview", want, func() string { return monitor.Must(t, "GET", "overview", nil) })
			}
			if got := b.API().As("viewer", "secret").Must(t, "GET", "overview", nil); strings.Contains(got, "scooters") {
				t.Errorf("the overview without the monitoring tag: got %s, want no topic", got)
			}
			got := monitor.Must(t, "GET", "route-test/%2F?mqtt_topic=scooters/s1/telemetry", nil)
			if !strings.Contains(got, "scooter/+/telemetry") {
				t.Errorf("the explanation: got %s, want the mistyped key", got)
			}
			harness.ExpectOutput(t, 0, []string{"status", "--url", "http://" + b.HTTP}, "No problems")
		})
	}
}

func TestExplainListsTheNearestBindingsOnlyIfNoneMatches(t *testing.T) {
	b := harness.Start(t)
	b.API().Must(t, "PUT", "queues/%2F/telemetry", `{"durable":true}`)
	keys := []string{"scooter/+/telemetry", "scooters.*.telemetrie.#"}
	for i := range 10 {
		keys = append(keys, fmt.Sprintf("bikes/%d/state", i))
	}
	for _, key := range keys {
		b.API().Must(t, "POST", "bindings/%2F/e/amq.topic/q/telemetry", map[string]string{"routing_key": key})
	}

	for query, want := range map[string]struct {
		count int
		first string
	}{
		"mqtt_topic=scooters/s1/telemetry":             {5, "scooter/+/telemetry"},
		"exchange=amq.topic&routing_key=bikes.7.stats": {5, "bikes/7/state"},
		"exchange=amq.default&routing_key=telemetri":   {1, "telemetry"},
		"exchange=amq.direct&routing_key=telemetry":    {},
		"mqtt_topic=bikes/7/state":                     {},
	} {
		type binding struct {
			Key string `json:"routing_key"`
		}
		got := harness.Get[struct {
			Nearest []binding `json:"nearest_bindings"`
		}](t, b.API(), "route-test/%2F?"+query).Nearest
		if len(got) != want.count || (len(got) > 0 && got[0].Key != want.first) {
			t.Errorf("%s: got the nearest bindings %v, want %d that begin with %q", query, got, want.count, want.first)
		}
	}
	harness.ExpectOutput(t, 0, []string{"explain", "scooters/s1/telemetry", "--url", "http://" + b.HTTP}, "scooter/+/telemetry")
}

func TestRateOfANewConnectionIsUnknown(t *testing.T) {
	b := harness.Start(t)
	b.DialAMQP(t)
	rate := func() string { return b.API().Must(t, "GET", "connections?columns=recv_oct_details", nil) }

	if got := rate(); !strings.Contains(got, `"unknown":true`) {
		t.Errorf("the first rate: got %s, want it to be marked as unknown", got)
	}
	wait.Value(t, "a known rate", rate, func(got string) bool { return !strings.Contains(got, "unknown") })
}
