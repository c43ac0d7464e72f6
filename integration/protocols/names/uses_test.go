package names

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// routeTest is the response of GET /api/route-test.
type routeTest struct {
	Destinations, Subscriptions []object
	Skipped                     []struct{ Name, Reason, Advice string }
	Refused                     string
}

// testRoute asks where the user's publish would go. address has the parameters that say where it is sent.
func (u user) testRoute(t *testing.T, address url.Values) routeTest {
	t.Helper()
	address.Set("user", string(u))
	return harness.Get[routeTest](t, full.api(), "route-test/%2F?"+address.Encode())
}

func (r routeTest) reaches() bool { return len(r.Destinations)+len(r.Subscriptions) > 0 }

// grant holds a user's permissions. The first three are patterns.
type grant struct {
	configure, write, read string
	mqtt                   string // the access of an MQTT rule for the name, if there is one
}

// userWith creates a user, or replaces its permissions.
func userWith(t *testing.T, login, name string, g grant) user {
	t.Helper()
	api := full.api()
	api.Must(t, http.MethodPut, "users/"+login, object{"password": login, "tags": "management"})
	api.Must(t, http.MethodPut, "permissions/%2F/"+login, object{"configure": g.configure, "write": g.write, "read": g.read})
	if g.mqtt != "" {
		api.Must(t, http.MethodPut, "rules/%2F/"+login,
			object{"mqtt": []object{{"effect": "allow", "access": g.mqtt, "filter": name}}})
	}
	return user(login)
}

// A crossing is a way in which a message crosses between protocols.
type crossing struct {
	name string
	// least returns the permissions that the publisher and the consumer would need with separate brokers,
	// and enough those that let the message cross. only matches the name alone.
	least, enough func(only string) (publisher, consumer grant)

	address func(name string) url.Values
	publish func(t *testing.T, u user, name string) error
	declare func(t *testing.T, u user, name string) error
	// consume starts a consumer, and returns a function that reports whether it has the message.
	consume func(t *testing.T, u user, name string) (received func() bool, err error)
	// needsConsumer is set if only a consumer that precedes the publish gets the message.
	needsConsumer bool
	// consumerCreates is set if a consumer creates the destination, as a Kafka client does.
	consumerCreates bool
}

const reading = "21.5"

func declareWithDefaults(t *testing.T, u user, name string) error {
	_, err := u.channel(t).QueueDeclare(name, false, false, false, false, nil)
	return err
}

func toQueue(name string) url.Values { return url.Values{"exchange": {""}, "routing_key": {name}} }

func enqueueMessage(t *testing.T, u user, name string) error { return u.enqueue(t, name, reading) }

func fetchMessage(t *testing.T, u user, name string) (func() bool, error) {
	u.fetch(t, name)
	return func() bool { return slices.Contains(u.fetch(t, name), reading) }, nil
}

var crossings = []crossing{
	{
		name: "MQTT to AMQP",
		least: func(only string) (grant, grant) {
			return grant{mqtt: "write"}, grant{configure: only, read: only}
		},
		enough: func(only string) (grant, grant) {
			return grant{write: only, mqtt: "write"}, grant{configure: only, read: only, mqtt: "read"}
		},
		address: func(name string) url.Values { return url.Values{"mqtt_topic": {name}} },
		publish: func(t *testing.T, u user, name string) error {
			u.publish(t, name, reading)
			return nil
		},
		declare: declareWithDefaults,
		consume: func(t *testing.T, u user, name string) (func() bool, error) {
			deliveries, err := u.channel(t).Consume(name, "", true, false, false, false, nil)
			return func() bool { return string(harness.Receive(t, deliveries).Body) == reading }, err
		},
	},
	{
		name: "backend to device",
		least: func(only string) (grant, grant) {
			return grant{write: `^amq\.default$`}, grant{configure: only, mqtt: "read"}
		},
		enough: func(only string) (grant, grant) {
			return grant{write: `^amq\.default$`, mqtt: "write"}, grant{configure: only, read: only, mqtt: "read"}
		},
		address:       toQueue,
		publish:       enqueueMessage,
		declare:       declareWithDefaults,
		needsConsumer: true,
		consume: func(t *testing.T, u user, name string) (func() bool, error) {
			device := u.connect(t, harness.Name("device"), true)
			if !device.subscribe(t, name) {
				return nil, errors.New("the subscription was refused")
			}
			return func() bool { return len(device.await(t, reading)) == 1 }, nil
		},
	},
	{
		name: "AMQP to Kafka",
		least: func(only string) (grant, grant) {
			return grant{write: `^amq\.default$`}, grant{configure: only, read: only}
		},
		address:         toQueue,
		publish:         enqueueMessage,
		declare:         declareWithDefaults,
		consume:         fetchMessage,
		consumerCreates: true,
	},
}

var orders = []string{
	"declare consume publish", "declare publish consume", "consume declare publish",
	"consume publish declare", "publish declare consume", "publish consume declare",
}

// TestNoUseLosesAMessageSilently checks that a message arrives, or that a client gets an error, or that the
// route test says why it does not. With enough permissions and a destination that precedes it, it must arrive.
func TestNoUseLosesAMessageSilently(t *testing.T) {
	for _, u := range crossings {
		for _, users := range []string{"guest", "least", "enough"} {
			if users == "enough" && u.enough == nil {
				continue
			}
			publisher, consumer := harness.Name("publisher"), harness.Name("consumer")
			for _, separator := range []string{"", ".", "/"} {
				for _, order := range orders {
					t.Run(fmt.Sprintf("%s, %s, %q, %s", u.name, users, separator, order), func(t *testing.T) {
						name := harness.Name("home" + separator + "kitchen")
						grants := map[string]func(string) (grant, grant){"least": u.least, "enough": u.enough}[users]
						if grants == nil {
							u.run(t, full, full, name, order, true)
							return
						}

						p, c := grants("^" + regexp.QuoteMeta(name) + "$")
						u.run(t, userWith(t, publisher, name, p),
							userWith(t, consumer, name, c), name, order, users == "enough" || u.enough == nil)
					})
				}
			}
		}
	}
}

func (u *crossing) run(t *testing.T, publisher, consumer user, name, order string, permitted bool) {
	var route routeTest
	var received func() bool
	var publishErr, declareErr, consumeErr error
	for step := range strings.FieldsSeq(order) {
		switch step {
		case "declare":
			declareErr = u.declare(t, consumer, name)
		case "consume":
			received, consumeErr = u.consume(t, consumer, name)
		case "publish":
			route = publisher.testRoute(t, u.address(name))
			publishErr = u.publish(t, publisher, name)
		}
	}

	if consumeErr != nil { // as a client would try again
		received, consumeErr = u.consume(t, consumer, name)
	}

	destination := "declare"
	if u.needsConsumer {
		destination = "consume"
	}
	createdByConsumer := u.consumerCreates && strings.Index(order, "consume") < strings.Index(order, "publish")
	err := errors.Join(publishErr, declareErr, consumeErr)
	switch {
	case strings.Index(order, destination) > strings.Index(order, "publish") && !createdByConsumer:
		// Nothing wanted the message yet, and the route test must not have claimed otherwise.
		if len(route.Subscriptions) > 0 || (!u.needsConsumer && route.reaches()) {
			t.Errorf("route test before the %s step: got %+v, want no destination", destination, route)
		}
	case permitted:
		if err != nil || !route.reaches() || len(route.Skipped) > 0 || !received() {
			t.Errorf("got error %v and route test %+v, want the message to arrive as the route test says", err, route)
		}
	case err == nil && (len(route.Skipped) == 0 || route.Skipped[0].Name != name || route.Skipped[0].Advice == ""):
		t.Errorf("without the permissions to cross: got no error and route test %+v, want a skip of %s with advice", route, name)
	}
}

func TestExchangeLogOfAnyName(t *testing.T) {
	for _, separator := range []string{"", ".", "/"} {
		name := harness.Name("order" + separator + "events")
		only := "^" + regexp.QuoteMeta(name) + `(\.log)?$`
		owner := userWith(t, harness.Name("owner"), name, grant{configure: only, write: only, read: only})
		ch := owner.channel(t)
		harness.Must(t, ch.ExchangeDeclare(name, "fanout", false, false, false, false, nil))
		owner.api().Must(t, http.MethodPut, "exchanges/%2F/"+url.PathEscape(name)+"/log", object{})
		harness.PublishConfirmed(t, ch, name, "key", amqp.Publishing{Body: []byte(reading)})
		equal(t, "the log of "+name, owner.fetch(t, name+".log"), reading)
	}
}
