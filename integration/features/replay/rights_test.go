package replay

import (
	"fmt"
	"testing"

	amqp10 "github.com/Azure/go-amqp"
	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

const asClerk = " --user clerk --password secret"

// addClerk adds a user who may read audit and bind payments, and who may publish only to the given queues.
func (s *site) addClerk(publishesTo ...string) {
	s.API().Must(s.t, "PUT", "users/clerk", `{"password": "secret", "tags": "policymaker"}`)
	s.API().Must(s.t, "PUT", "permissions/%2F/clerk", `{"configure": "^$", "write": "^payments$", "read": "^audit$"}`)
	for _, queue := range publishesTo {
		s.run("", "rule", "allow", "clerk", "write", "queue", queue)
	}
}

func (s *site) expectUser(queue, user string, original any) {
	s.t.Helper()
	d := s.take(queue)
	harness.Must(s.t, d.Ack(false))
	if got := d.Headers["x-original-user-id"]; d.UserId != user || got != original {
		s.t.Errorf("%s: got the user-id %q and the original %v, want %q and %v", queue, d.UserId, got, user, original)
	}
}

func TestRightToBindDoesNotAllowATransfer(t *testing.T) {
	s := start(t, "audit", "payments")
	s.addClerk()
	harness.PublishConfirmed(t, s.ch, "", "audit", amqp.Publishing{UserId: "guest"})

	for _, command := range []string{
		"queue replay audit payments --yes",
		"queue move audit payments",
		"shovel set s src-queue=audit dest-queue=payments dest-keep-address=true",
		"shovel set s src-queue=audit dest-protocol=kafka dest-topic=payments",
	} {
		s.expect(false, "", command+asClerk, "refused for user 'clerk'")
	}

	s.awaitMessages("payments", 0)
}

func TestOnlyAnAdministratorsTransferKeepsAnotherUser(t *testing.T) {
	s := start(t, "audit", "payments")
	s.addClerk("payments")
	_, session, err := s.OpenAMQP10(t, "guest", "guest")
	harness.Must(t, err)
	sender, err := session.NewSender(t.Context(), "/queues/audit", nil)
	harness.Must(t, err)
	properties := &amqp10.MessageProperties{UserID: []byte("guest"), Subject: new("payment")}
	harness.Must(t, harness.SendAccepted(t.Context(), sender, &amqp10.Message{Value: "100", Properties: properties}))

	s.expect(true, "", "queue replay audit payments --yes")
	s.expectUser("payments", "guest", nil)
	s.expect(true, "", "queue replay audit payments --yes"+asClerk)
	s.expectUser("payments", "", "guest")

	s.expect(true, "", "queue move audit payments"+asClerk)
	receiver, err := session.NewReceiver(t.Context(), "/queues/payments", nil)
	harness.Must(t, err)
	m, err := receiver.Receive(t.Context(), nil)
	harness.Must(t, err)
	if got := fmt.Sprintf("%q %v %s", m.Properties.UserID, m.Value, *m.Properties.Subject); got != `"" 100 payment` {
		t.Errorf("over AMQP 1.0: got the user-id, body and subject %s, want only the user-id removed", got)
	}
}

func TestOnlyARealDeathEarnsTheRightsOfARedrive(t *testing.T) {
	s := start(t, "audit")
	s.declare("payments", amqp.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "audit"})
	s.addClerk()
	harness.PublishConfirmed(t, s.ch, "", "payments", amqp.Publishing{UserId: "guest"})
	harness.Must(t, s.take("payments").Reject(false))
	s.awaitMessages("audit", 1)

	s.expect(true, "", "queue redrive audit"+asClerk)
	s.expectUser("payments", "guest", nil)

	death := amqp.Table{"queue": "payments", "reason": "rejected", "count": int64(1)}
	harness.PublishConfirmed(t, s.ch, "", "audit", amqp.Publishing{UserId: "guest", Headers: amqp.Table{"x-death": []any{death}}})
	s.expect(false, "", "queue redrive audit"+asClerk, "refused for user 'clerk'")
	s.awaitMessages("payments", 0)

	s.run("", "rule", "allow", "clerk", "write", "queue", "payments")
	s.expect(true, "", "queue redrive audit"+asClerk)
	s.expectUser("payments", "", "guest")
}

func TestDeathInAnotherTenantEarnsNoRights(t *testing.T) {
	s := start(t, "audit", "payments")
	s.addClerk("audit")
	s.run("", "tenant", "create", "own")
	s.API().Must(t, "PUT", "permissions/own/clerk", `{"configure": ".*", "write": ".*", "read": ".*"}`)
	s.API().Must(t, "PUT", "queues/own/dead", `{"durable": true}`)
	s.API().Must(t, "PUT", "queues/own/payments",
		`{"durable": true, "arguments": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}}`)
	s.run("", "pub", "-t", "own", "payments", "pay 100")
	s.API().Must(t, "POST", "queues/own/payments/get", `{"count": 1, "ackmode": "reject_requeue_false", "encoding": "auto"}`)
	s.run("", "sub", "-t", "own", "-p", "kafka", "dead", "--from-beginning", "--count", "1")
	s.expect(true, "", "queue move dead audit -t own --to-tenant /"+asClerk, "moved 1")

	s.expect(false, "", "queue redrive audit"+asClerk, "refused for user 'clerk'")
}

func TestPreviewOfAReplayNamesTheDevices(t *testing.T) {
	s := start(t, "audit")
	s.bind("audit", "amq.topic", "door.#")
	s.run("", "pub", "-p", "mqtt", "door/1/command", "open")
	for id, filter := range map[string]string{"door-1": "door/1/+", "door-2": "door/2/+", "guard": "$share/guards/door/#"} {
		harness.WaitToken(t, s.DialMQTT(t, id).Subscribe(filter, 1, nil))
	}

	s.expect(true, "", "queue replay audit amq.topic --to-exchange --dry-run",
		"topics, MQTT client 'door-1', shared subscription '$share/guards/door/#'.")
	s.expect(true, "", "queue replay audit amq.topic --to-exchange --routing-key door.2.command --dry-run", "topics, MQTT client 'door-2'")
}
