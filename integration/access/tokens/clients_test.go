// Package tokens tests logins with JSON Web Tokens and single sign-on.
package tokens

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/eclipse/paho.golang/packets"
	"github.com/eclipse/paho.golang/paho"
	mqtt "github.com/eclipse/paho.mqtt.golang"
	mqttpackets "github.com/eclipse/paho.mqtt.golang/packets"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// errRefused wraps a protocol's error for wrong credentials.
var errRefused = errors.New("refused")

func refusedIf(refused bool, err error) error {
	if refused {
		return fmt.Errorf("%w: %w", errRefused, err)
	}
	return err
}

// session is an open connection.
type session struct {
	// write publishes to a name, or creates it in Kafka, and waits for the answer.
	write func(name string) error
	// renew is nil if the protocol cannot renew a login.
	renew func(token string) error
	// ended receives the protocol's reason when the broker closes the connection.
	ended chan string
}

// A dialer logs in with a token. The connection ends with the test.
type dialer func(t *testing.T, at harness.Addresses, token string) (*session, error)

// dialers has every way to present a token.
var dialers = map[string]dialer{
	"AMQP 0-9-1":        dialAMQP,
	"AMQP 1.0":          dialAMQP10,
	"MQTT 3.1.1":        dialMQTT3,
	"MQTT 5 password":   dialMQTT5(""),
	"MQTT 5 AUTH":       dialMQTT5("OAUTHBEARER"),
	"Kafka OAUTHBEARER": dialKafka("OAUTHBEARER"),
	"Kafka PLAIN":       dialKafka("PLAIN"),
	"STOMP":             dialSTOMP,
	"HTTP bearer":       dialHTTP(bearer),
	"HTTP basic":        dialHTTP(func(token string) string { return basic("", token) }),
}

func dialAMQP(t *testing.T, at harness.Addresses, token string) (*session, error) {
	conn, err := amqp.DialConfig("amqp://"+at.AMQP+"/", amqp.Config{
		SASL: []amqp.Authentication{&amqp.PlainAuth{Password: token}},
	})

	if err != nil {
		return nil, refusedIf(errors.Is(err, amqp.ErrCredentials), err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	s := &session{ended: make(chan string, 1), renew: func(token string) error { return conn.UpdateSecret(token, "renewal") }}
	closed := conn.NotifyClose(make(chan *amqp.Error, 1))
	go func() { s.ended <- fmt.Sprint(<-closed) }()
	s.write = func(name string) error {
		ch, err := conn.Channel()
		if err != nil {
			return err
		}
		defer ch.Close()
		if err := ch.Confirm(false); err != nil {
			return err
		}
		confirm, err := ch.PublishWithDeferredConfirm("amq.topic", name, false, false, amqp.Publishing{})
		if err == nil && !confirm.Wait() {
			err = errors.New("not confirmed")
		}
		return err
	}
	return s, nil
}

func dialMQTT3(t *testing.T, at harness.Addresses, token string) (*session, error) {
	s := &session{ended: make(chan string, 1)}
	c, _, err := at.OpenMQTT(harness.Name("device"), func(o *mqtt.ClientOptions) {
		o.SetUsername("any").SetPassword(token).SetConnectionLostHandler(func(mqtt.Client, error) { s.ended <- "closed" })
	})

	if err != nil {
		return nil, refusedIf(errors.Is(err, mqttpackets.ErrorRefusedBadUsernameOrPassword), err)
	}
	t.Cleanup(func() { c.Disconnect(0) })
	s.write = func(name string) error {
		sent := c.Publish(name, 1, false, "")
		if !sent.WaitTimeout(harness.Timeout) {
			return errors.New("no PUBACK")
		}
		return sent.Error()
	}
	return s, nil
}

func dialMQTT5(method string) dialer {
	return func(t *testing.T, at harness.Addresses, token string) (*session, error) {
		socket, err := net.Dial("tcp", at.MQTT)
		if err != nil {
			return nil, err
		}
		t.Cleanup(func() { _ = socket.Close() })
		s := &session{ended: make(chan string, 1)}
		c := paho.NewClient(paho.ClientConfig{
			Conn:               packets.NewThreadSafeConn(socket),
			PacketTimeout:      time.Minute,
			AuthHandler:        oneStep{},
			OnServerDisconnect: func(d *paho.Disconnect) { s.ended <- fmt.Sprintf("DISCONNECT %#x", d.ReasonCode) },
		})

		connect := &paho.Connect{ClientID: harness.Name("device"), CleanStart: true}
		if method == "" {
			connect.Password = []byte(token)
			connect.PasswordFlag = true
		} else {
			connect.Properties = &paho.ConnectProperties{AuthMethod: method, AuthData: []byte(token)}
			s.renew = func(token string) error { return reauthenticate(c, method, token) }
		}

		if ack, err := c.Connect(context.Background(), connect); err != nil {
			return nil, refusedIf(ack != nil && ack.ReasonCode == packets.ConnackBadUsernameOrPassword, err)
		}
		s.write = func(name string) error {
			_, err := c.Publish(t.Context(), &paho.Publish{Topic: name, QoS: 1})
			return err
		}
		return s, nil
	}
}

// oneStep is a paho.Auther for a method without challenges.
type oneStep struct{}

func (oneStep) Authenticate(*paho.Auth) *paho.Auth { return &paho.Auth{} }
func (oneStep) Authenticated()                     {}

func reauthenticate(c *paho.Client, method, token string) error {
	ctx, cancel := context.WithTimeout(context.Background(), harness.Timeout)
	defer cancel()
	answer, err := c.Authenticate(ctx, &paho.Auth{
		ReasonCode: packets.AuthReauthenticate,
		Properties: &paho.AuthProperties{AuthMethod: method, AuthData: []byte(token)},
	})

	if err == nil && answer.ReasonCode != packets.AuthSuccess {
		err = fmt.Errorf("reason code %#x", answer.ReasonCode)
	}
	return err
}

func kafkaMechanism(name, token string) sasl.Mechanism {
	if name == "PLAIN" {
		return plain.Auth{User: "any", Pass: token}.AsMechanism()
	}
	return oauth.Auth{Token: token}.AsMechanism()
}

// dialKafka uses a single connection, which a client library would replace unnoticed.
func dialKafka(mechanism string) dialer {
	return func(t *testing.T, at harness.Addresses, token string) (*session, error) {
		c, err := openKafkaConn(t, at.Kafka)
		if err != nil {
			return nil, err
		}
		renew := func(token string) error { return c.authenticate(kafkaMechanism(mechanism, token)) }
		if err := renew(token); err != nil {
			return nil, refusedIf(errors.Is(err, kerr.SaslAuthenticationFailed), err)
		}
		return &session{write: c.createTopic, renew: renew, ended: c.ended}, nil
	}
}

// kafkaClient is franz-go with a source of tokens.
type kafkaClient struct {
	*kgo.Client
	producer atomic.Pointer[watchedConn] // carried the last Produce request
}

type watchedConn struct {
	net.Conn
	client *kafkaClient
}

func (c *watchedConn) Write(request []byte) (int, error) {
	if request[4] == 0 && request[5] == 0 { // the API key
		c.client.producer.Store(c)
	}
	return c.Conn.Write(request)
}

func newKafkaClient(t *testing.T, at harness.Addresses, token func() (string, error)) *kafkaClient {
	c := new(kafkaClient)
	dial := func(_ context.Context, network, address string) (net.Conn, error) {
		socket, err := net.Dial(network, address)
		return &watchedConn{socket, c}, err
	}

	c.Client = at.DialKafka(t, kgo.Dialer(dial), kgo.SASL(oauth.Oauth(func(context.Context) (oauth.Auth, error) {
		text, err := token()
		return oauth.Auth{Token: text}, err
	})))
	return c
}

func bearer(token string) string { return "Bearer " + token }

func basic(user, password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(user+":"+password))
}

// request sends an API request and returns the body of a successful response.
func request(at harness.Addresses, authorization, method, path, body string) (string, error) {
	resp, err := at.API().With("Authorization", authorization).Send(method, path, body)
	if resp.Status >= http.StatusMultipleChoices {
		return "", refusedIf(resp.Status == http.StatusUnauthorized,
			fmt.Errorf("%s %s: %d %s", method, path, resp.Status, resp.Body))
	}
	return resp.Body, err
}

// put is a PUT request by guest.
func put(t *testing.T, at harness.Addresses, path, body string) {
	t.Helper()
	_, err := request(at, basic("guest", "guest"), "PUT", path, body)
	harness.Must(t, err)
}

func dialHTTP(header func(token string) string) dialer {
	return func(_ *testing.T, at harness.Addresses, token string) (*session, error) {
		_, err := request(at, header(token), "GET", "whoami", "")
		return &session{write: func(name string) error {
			_, err := request(at, header(token), "POST", "exchanges/%2F/amq.topic/publish",
				`{"routing_key":"`+name+`","payload":"","payload_encoding":"string","properties":{}}`)
			return err
		}}, err
	}
}

// eachDialer runs fn concurrently for all dialers, because each refusal takes a second.
func eachDialer(t *testing.T, fn func(t *testing.T, dial dialer)) {
	var all sync.WaitGroup
	for name, dial := range dialers {
		all.Go(func() { t.Run(name, func(t *testing.T) { fn(t, dial) }) })
	}
	all.Wait()
}

func mustDial(t *testing.T, dial dialer, at harness.Addresses, token string) *session {
	t.Helper()
	s, err := dial(t, at, token)
	harness.Must(t, err)
	return s
}
