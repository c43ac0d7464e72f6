package problems

import (
	"regexp"
	"strings"
	"testing"

	mqtt "github.com/eclipse/paho.mqtt.golang"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

func TestDeniedPublishIsAWarningThatNamesItsRule(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rules []string
		qos   byte
		want  string
	}{
		"a deny rule": {[]string{
			"allow d1 write mqtt dev/#",
			"deny d1 write mqtt dev/+/key",
		}, 1, "an MQTT rule denies write access to 'dev/+/key'"},
		"QoS 0":             {[]string{"allow d1 write mqtt other"}, 0, "no MQTT rule allows write access to it"},
		"no rule for write": {[]string{"allow d1 read mqtt #"}, 1, "no MQTT rule allows write access to it"},
	} {
		t.Run(name, func(t *testing.T) {
			b := harness.Start(t)
			run(t, b.Addresses, "user add d1 secret")
			for _, rule := range c.rules {
				run(t, b.Addresses, "rule "+rule)
			}

			device := b.DialMQTT(t, "device", func(o *mqtt.ClientOptions) { o.SetUsername("d1").SetPassword("secret") })
			harness.WaitToken(t, device.Publish("dev/1/key", c.qos, false, "x"))
			p := await(t, b.API(), "discards", "warning", c.want)
			wantStatus(t, b.Addresses, 0, "publish_denied")
			wait.Contains(t, "the client events", c.want, func() string {
				return b.API().Expect(t, 200, "GET", "client-events", "")
			})

			_, command, _ := strings.Cut(p.Advice, "run: trivium ")
			if out := run(t, b.Addresses, command); !strings.Contains(out, "rule") {
				t.Errorf("the advice %q: got the output %q, want it to name what decides", p.Advice, out)
			}
		})
	}
}

func TestProblemsHideOtherUsersAndTheirTopics(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "user add viewer secret --tags management", "permission set viewer ^$ ^$ ^$",
		"user add thermostat secret", "rule allow thermostat write mqtt dev/#", "exchange log amq.fanout --run-as thermostat")
	device := b.DialMQTT(t, "bedroom", func(o *mqtt.ClientOptions) { o.SetUsername("thermostat").SetPassword("secret") })
	harness.WaitToken(t, device.Publish("patients/4711", 1, false, "x"))
	await(t, b.API(), "discards", "warning", "patients/4711")
	await(t, b.API(), "exchange_log", "error", "thermostat")

	got := b.API().As("viewer", "secret").Must(t, "GET", "problems", nil)
	if !strings.Contains(got, "publish_denied") || regexp.MustCompile("thermostat|bedroom|patients").MatchString(got) {
		t.Errorf("without the monitoring tag: got %s, want the discard without its user, client and topic", got)
	}
}

func TestLogRouteAndShovelThatADenialStopsAreWarnings(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "user add app secret", "permission set app .* .* .*",
		"exchange declare events", "topic create commands", "queue declare in",
		"queue declare out", "queue declare from", "queue declare to",
		"exchange log events --run-as app", "route set to-devices commands dev/cmd --run-as app",
		"shovel set reader src-queue=in dest-queue=out --run-as app",
		"shovel set writer src-queue=from dest-queue=to --run-as app")

	run(t, b.Addresses, "rule deny app read exchange events",
		"rule deny app read topic commands", "rule deny app read queue in", "rule deny app write queue to")
	_, ch := b.DialAMQP(t)
	harness.Must(t, ch.Confirm(false))
	for _, name := range []string{"commands", "in", "from"} {
		harness.PublishConfirmed(t, ch, "", name, amqp.Publishing{})
	}

	await(t, b.API(), "exchange_log", "warning", "'events'")
	await(t, b.API(), "route", "warning", "'to-devices'")
	await(t, b.API(), "shovel", "warning", "'reader'")
	await(t, b.API(), "shovel", "warning", "'writer'")
	wantStatus(t, b.Addresses, 0, "WARNING")
}
