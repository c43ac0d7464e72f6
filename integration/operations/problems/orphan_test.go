package problems

import (
	"net/http"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
	"github.com/trivium-mq/trivium/integration/support/wait"
)

const (
	asAnn = " --user ann --password secret"
	asBob = " --user bob --password secret"
)

// startWithTeam starts a broker on which ann and bob may do everything, and share the queue team.
func startWithTeam(t *testing.T) *harness.Broker {
	b := harness.Start(t)
	run(t, b.Addresses, "role set team .* .* .*", "user add ann secret --tags management --roles team",
		"user add bob secret --tags management --roles team", "queue declare team")
	return b
}

// isRouted publishes a message, and reports whether it has a destination.
func isRouted(t *testing.T, api harness.API, exchange, key string) bool {
	t.Helper()
	message := object{"routing_key": key, "payload": "x", "payload_encoding": "string", "properties": object{}}
	return strings.Contains(api.Must(t, http.MethodPost, "exchanges/%2F/"+exchange+"/publish", message), `"routed":true`)
}

// wantRouted checks isRouted for the administrator.
func wantRouted(t *testing.T, b *harness.Broker, exchange, key string, want bool) {
	t.Helper()
	if got := isRouted(t, b.API(), exchange, key); got != want {
		t.Errorf("a publish to %s with the key %s: got routed=%t, want %t", exchange, key, got, want)
	}
}

func TestReadDenialStopsABindingUntilAnotherUserTakesItOver(t *testing.T) {
	t.Parallel()
	b := startWithTeam(t)
	run(t, b.Addresses, "exchange declare hr --type fanout --auto-delete", "binding create hr team"+asAnn)

	run(t, b.Addresses, "rule deny ann write queue team", "user roles ann")
	wantRouted(t, b, "hr", "k", true)

	if out := run(t, b.Addresses, "rule deny ann read exchange hr"); !strings.Contains(out, "hr -> team") {
		t.Errorf("the denial: got %q, want it to list the binding", out)
	}
	wantRouted(t, b, "hr", "k", false)
	wantStatus(t, b.Addresses, 0, "")

	conn, err := amqp.Dial("amqp://bob:secret@" + b.AMQP)
	harness.Must(t, err)
	defer conn.Close()
	ch, err := conn.Channel()
	harness.Must(t, err)
	_, err = ch.Consume("team", "", true, false, false, false, nil)
	harness.Must(t, err)
	await(t, b.API(), "binding", "error", "'ann'")

	run(t, b.Addresses, "binding create hr team"+asBob)
	wantRouted(t, b, "hr", "k", true)
}

func TestBindingOfAnAdministratorBelongsToTheOperatorOutsideMQTT(t *testing.T) {
	t.Parallel()
	b := startWithTeam(t)
	run(t, b.Addresses, "binding create amq.fanout team", "binding create amq.topic team --key site/#")

	run(t, b.Addresses, "rule deny * read exchange *")

	wantRouted(t, b, "amq.fanout", "k", true)
	wantRouted(t, b, "amq.topic", "site.a", false)
}

func TestOrphanedBindingCarriesTheSameAfterAnImportAndBesideANamesake(t *testing.T) {
	t.Parallel()
	b := startWithTeam(t)
	run(t, b.Addresses, "binding create amq.topic team --key site/#"+asAnn, "binding create amq.fanout team"+asAnn,
		"rule allow ann read mqtt site/a/# site/b/#", "rule deny ann mqtt --others", "rule deny ann read exchange amq.fanout")
	live := b.API().Must(t, http.MethodGet, "definitions", nil)

	run(t, b.Addresses, "user delete ann", "user add ann secret --roles team")
	orphaned := b.API().Must(t, http.MethodGet, "definitions", nil)
	unowned := object{
		"bindings": []object{{"vhost": "/", "source": "amq.fanout", "destination": "team", "destination_type": "queue"}},
	}
	b.API().Must(t, http.MethodPost, "definitions", unowned)

	if found := await(t, b.API(), "binding", "warning",
		"the deleted user 'ann'"); !strings.Contains(found.Advice, "binding create") {
		t.Errorf("the advice: got %q, want the command that takes the binding over", found.Advice)
	}

	brokers := []*harness.Broker{b}
	for _, export := range []string{live, orphaned} {
		imported := harness.Start(t)
		imported.API().Must(t, http.MethodPost, "definitions", export)
		brokers = append(brokers, imported)
	}

	for _, b := range brokers {
		run(t, b.Addresses, "rule deny * read mqtt site/b/#")
		wantRouted(t, b, "amq.topic", "site.a.1", true)
		wantRouted(t, b, "amq.topic", "site.b.1", false)
		wantRouted(t, b, "amq.topic", "site.c.1", false)
		wantRouted(t, b, "amq.fanout", "k", false)
	}
}

func TestObjectOfAnUnknownUserIsImportedAsOrphaned(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	file := object{
		"queues": []object{{"vhost": "/", "name": "q", "durable": true, "user": "gone"}},
		"bindings": []object{{
			"vhost":            "/",
			"source":           "amq.fanout",
			"destination":      "q",
			"destination_type": "queue",
			"user":             "gone",
		}},
	}

	report := b.API().Must(t, http.MethodPost, "definitions", file)

	if got := strings.Count(report, "imported as orphaned"); got != 2 {
		t.Errorf("the report: got %s, want two warnings", report)
	}
	if export := b.API().Must(t, http.MethodGet, "definitions",
		nil); strings.Count(export, `"user":"gone","orphaned":true`) != 2 {
		t.Errorf("the export: got %s, want two orphans", export)
	}
	wantRouted(t, b, "amq.fanout", "k", true)
}

func TestWriteDenialOnAnExchangeAlsoHoldsBehindOtherExchanges(t *testing.T) {
	t.Parallel()
	b := startWithTeam(t)
	run(t, b.Addresses, "exchange declare hr --type fanout", "binding create hr team",
		"exchange declare bound --type fanout", "binding create bound hr --to-exchange",
		"exchange declare unbound --type fanout --argument alternate-exchange=hr", "rule deny ann write exchange hr")

	for _, exchange := range []string{"bound", "unbound"} {
		if isRouted(t, b.API().As("ann", "secret"), exchange, "k") {
			t.Errorf("a publish of the denied user to %s: got it routed, want it to be unroutable", exchange)
		}
		wantRouted(t, b, exchange, "k", true)
	}
}

func TestStoppedBindingGivesTheAlternateExchangeNothing(t *testing.T) {
	t.Parallel()
	b := startWithTeam(t)
	run(t, b.Addresses, "exchange declare rest --type fanout"+asAnn, "queue declare mine"+asAnn, "binding create rest mine"+asAnn,
		"exchange declare hr --type direct --argument alternate-exchange=rest"+asAnn, "binding create hr team --key pay"+asAnn)

	run(t, b.Addresses, "rule deny ann read exchange hr")

	wantRouted(t, b, "hr", "pay", false)
	wantRouted(t, b, "hr", "other", true)
}

func TestRouteAndShovelWaitForADenialBehindTheirExchange(t *testing.T) {
	for _, denied := range []string{"exchange hr", "queue team"} {
		t.Run(denied, func(t *testing.T) {
			t.Parallel()
			b := startWithTeam(t)

			run(t, b.Addresses, "exchange declare hr --type fanout", "binding create hr team",
				"exchange declare front --type fanout", "binding create front hr --to-exchange", "topic create events",
				"route set copy events k --exchange front --run-as ann",
				"shovel set relay src-exchange=amq.fanout dest-exchange=front --run-as ann", "rule deny ann write "+denied)

			wait.For(t, "the shovel to bind its queue", func() bool { return isRouted(t, b.API(), "amq.fanout", "k") })
			wantRouted(t, b, "amq.default", "events", true)
			for _, path := range []string{"routes", "shovels"} {
				wait.Contains(t, "the state of the "+path, "a rule denies writing", func() string {
					return b.API().Must(t, http.MethodGet, path, nil)
				})
			}

			run(t, b.Addresses, "rule remove ann write "+denied)

			wait.Contains(t, "both messages to arrive", `"messages":2,`, func() string {
				return b.API().Must(t, http.MethodGet, "queues/%2F/team", nil)
			})
		})
	}
}

func TestRouteWaitsWhileAllItsMQTTTopicsAreDenied(t *testing.T) {
	t.Parallel()
	b := startWithTeam(t)
	run(t, b.Addresses, "topic create events", "binding create amq.topic team --key dev.#",
		"route set commands events dev/{key}/cmd --run-as ann")
	if out := run(t, b.Addresses, "rule deny ann write mqtt dev/other/#"); strings.Contains(out, "commands") {
		t.Errorf("a denial of some of its topics: got %q, want the route to go on", out)
	}

	if out := run(t, b.Addresses, "rule deny ann write mqtt dev/#"); !strings.Contains(out, "commands") {
		t.Errorf("a denial of all its topics: got %q, want it to list the route", out)
	}
	wantRouted(t, b, "amq.default", "events", true)
	await(t, b.API(), "route", "warning", "dev/#")
	run(t, b.Addresses, "rule remove ann write mqtt dev/#")

	wait.Contains(t, "the message to arrive", `"messages":1,`, func() string {
		return b.API().Must(t, http.MethodGet, "queues/%2F/team", nil)
	})
}

func TestTakingARightAwayReleasesNoHeldDeadLetter(t *testing.T) {
	for _, change := range []string{"rule remove ann write mqtt dev/ann/#", "user delete ann"} {
		t.Run(change, func(t *testing.T) {
			t.Parallel()
			b := harness.Start(t)
			run(t, b.Addresses, "user add ann secret --tags management",
				"rule allow ann all queue jobs", "rule allow ann write mqtt dev/ann/#",
				"queue declare commands", "binding create amq.topic commands --key dev.#",
				"queue declare jobs --argument x-message-ttl=1 --argument x-dead-letter-exchange=amq.topic "+
					"--argument x-dead-letter-routing-key=dev.bob.cmd"+asAnn)

			run(t, b.Addresses, change)
			wantRouted(t, b, "amq.default", "jobs", true)

			wait.Equal(t, "the dead letter to be held", 1, func() float64 {
				return b.MetricOrZero(t, "trivium_dead_letters_denied_total")
			})
		})
	}
}

func TestNamesakeRevivesNothingThatHasStopped(t *testing.T) {
	t.Parallel()
	b := harness.Start(t)
	run(t, b.Addresses, "role set all .* .* .*",
		"user add boss secret --tags policymaker --roles all", "topic create commands", "queue declare in",
		"exchange log amq.topic --topic history"+asBoss, "route set to-devices commands dev/cmd"+asBoss,
		"shovel set relay src-queue=in dest-queue=commands"+asBoss)

	run(t, b.Addresses, "user delete boss", "user add boss secret --tags administrator --roles all")
	imported := harness.Start(t)
	imported.API().Must(t, http.MethodPost, "definitions", b.API().Must(t, http.MethodGet, "definitions", nil))

	for _, b := range []*harness.Broker{b, imported} {
		wantRouted(t, b, "amq.default", "in", true)
		wantRouted(t, b, "amq.default", "commands", true)
		for _, kind := range []string{"exchange_log", "route", "shovel"} {
			if found := await(t, b.API(), kind, "error", "'boss'"); !strings.Contains(found.Advice, "Take it over") {
				t.Errorf("the advice for the %s: got %q, want it to say how to take it over", kind, found.Advice)
			}
		}
	}
}
