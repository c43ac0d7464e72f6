package tokens

import (
	"fmt"
	"strings"
	"testing"

	amqp10 "github.com/Azure/go-amqp"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func dialAMQP10(t *testing.T, at harness.Addresses, token string) (*session, error) {
	conn, links, err := at.OpenAMQP10(t, "", token)
	if err != nil {
		return nil, refusedIf(strings.Contains(err.Error(), "auth failed with code 0x1"), err)
	}

	s := &session{ended: make(chan string, 1), renew: func(token string) error { return putToken(t, links, token) }}
	go func() {
		<-conn.Done()
		s.ended <- fmt.Sprint(conn.Err())
	}()

	s.write = func(name string) error {
		own, err := conn.NewSession(t.Context(), nil) // a refusal ends it
		if err != nil {
			return err
		}
		sender, err := own.NewSender(t.Context(), "/exchanges/amq.topic/"+name, nil)
		if err != nil {
			return err
		}
		return sender.Send(t.Context(), amqp10.NewMessage(nil), nil)
	}
	return s, nil
}

// putToken renews the login with a management request.
func putToken(t *testing.T, links *amqp10.Session, token string) error {
	ctx, pair := t.Context(), harness.Name("pair")
	requests, err := links.NewSender(ctx, "/management", &amqp10.SenderOptions{
		Name:           pair,
		SettlementMode: amqp10.SenderSettleModeSettled.Ptr(),
	})

	if err != nil {
		return err
	}
	responses, err := links.NewReceiver(ctx, "/management", &amqp10.ReceiverOptions{Name: pair})
	if err != nil {
		return err
	}

	properties := &amqp10.MessageProperties{MessageID: "1", To: new("/auth/tokens"), Subject: new("PUT"), ReplyTo: new("$me")}
	if err := requests.Send(ctx, &amqp10.Message{Properties: properties, Value: []byte(token)}, nil); err != nil {
		return err
	}
	response, err := responses.Receive(ctx, nil)
	if err == nil && *response.Properties.Subject != "204" {
		return fmt.Errorf("got status %s: %v", *response.Properties.Subject, response.Value)
	}
	return err
}
