package security

import (
	"slices"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func TestDenialOnTheTopicExchangeHoldsThroughABinding(t *testing.T) {
	b := startACLBroker(t)
	b.run("user add app secret-app")
	b.run("rule allow app write exchange *")
	root := connectAMQP(t, b.Addresses, "root")
	root.declare("seen", nil)
	root.bind("seen", "amq.topic", "#")

	expectAllowed(t, "binding the exchanges", root.try(func(ch *amqp.Channel) error {
		return ch.ExchangeBind("amq.topic", "", "amq.fanout", false, nil)
	}), true)

	app := connectAMQP(t, b.Addresses, "app")
	app.publish("amq.fanout", "dev.cmd", "before")
	b.run("rule deny app write exchange amq.topic")
	app.publish("amq.fanout", "dev.cmd", "after")
	if got := root.drain("seen"); !slices.Equal(got, []string{"before"}) {
		t.Errorf("the messages at amq.topic: got %q, want only the one before the denial", got)
	}
}

func TestAddingADenialWithAnExceptionGivesNoRight(t *testing.T) {
	b := startACLBroker(t)
	b.run("rule allow --role readers read mqtt #")
	b.run("user add app secret-app --roles readers")

	for holder, level := range map[string]string{"app": "own", "--role readers": "shared"} {
		b.run("rule deny " + holder + " read mqtt " + level + "/#")
		b.run("rule deny " + holder + " read mqtt " + level + "/# --except " + level + "/key")

		answers := harness.Get[[]struct{ Allowed bool }](t,
			b.API().As("root", "secret-root"), "rules/%2F/app/test?topic="+level+"/key")
		if answers[0].Allowed {
			t.Errorf("reading the exception of a second denial for %s: got a permission, want a refusal", holder)
		}
	}
}
