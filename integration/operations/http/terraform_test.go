package http

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"path"
	"testing"

	rabbithole "github.com/michaelklishin/rabbit-hole/v3"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// terraformResource is the calls that the provider cyrilgdn/rabbitmq 1.10 makes for one resource.
type terraformResource struct {
	name   string
	create func() (*http.Response, error)
	// read returns the fields that the provider keeps in its state, and errGone or a 404 for a missing object.
	read func() (any, error)
	// want is those fields as declared. Terraform changes or replaces a resource that differs.
	want   any
	delete func() (*http.Response, error)
}

var errGone = errors.New("the object is not listed")

// TestTerraformProviderFindsWhatItDeclared applies, refreshes and destroys each kind of resource with the provider's
// client library.
func TestTerraformProviderFindsWhatItDeclared(t *testing.T) {
	t.Parallel()
	c, err := rabbithole.NewClient("http://"+shared.HTTP, "guest", "guest")
	harness.Must(t, err)

	vhost := harness.Name("shop/terraform")
	user := harness.Name("terraform")
	resources := []terraformResource{
		vhostResource(c, vhost),
		vhostLimitsResource(c, vhost),
		userResource(c, user),
		permissionsResource(c, vhost, "guest"),
		permissionsResource(c, vhost, user),
		topicPermissionsResource(c, vhost, user),
		exchangeResource(c, vhost, "events", "topic", object{"alternate-exchange": "amq.fanout"}),
		exchangeResource(c, vhost, "matched", "headers", object{}),
		queueResource(c, vhost, "plain", object{}),
		queueResource(c, vhost, "orders", object{
			"x-queue-type":           "quorum",
			"x-message-ttl":          60000,
			"x-dead-letter-exchange": "events",
		}),
		bindingResource(c, vhost, "events", "queue", "orders", "orders.#", object{}),
		bindingResource(c, vhost, "events", "queue", "plain", "eu/a b~%", object{}),
		bindingResource(c, vhost, "events", "exchange", "matched", "", object{}),
		bindingResource(c, vhost, "matched", "queue", "plain", "", object{"x-match": "all", "kind": "order"}),
		policyResource(c, vhost),
		operatorPolicyResource(c, vhost),
		shovelResource(c, vhost),
	}

	succeed := func(action string, r terraformResource, call func() (*http.Response, error)) {
		t.Helper()
		resp, err := call()
		if err != nil {
			t.Fatalf("%s %s: %v", action, r.name, err)
		}
		resp.Body.Close()

		if resp.StatusCode >= http.StatusBadRequest {
			t.Fatalf("%s %s: got %s, want success", action, r.name, resp.Status)
		}
	}

	for _, r := range resources {
		succeed("create", r, r.create)
	}
	for _, r := range resources {
		state, err := r.read()
		if err != nil {
			t.Errorf("read %s: %v", r.name, err)
			continue
		}
		got, _ := json.Marshal(state)
		want, _ := json.Marshal(r.want)

		if string(got) != string(want) {
			t.Errorf("read %s: got %s, want %s", r.name, got, want)
		}
	}

	for i := range resources {
		r := resources[len(resources)-1-i]
		succeed("delete", r, r.delete)
		state, err := r.read()
		var response rabbithole.ErrorResponse
		if !errors.Is(err, errGone) && (!errors.As(err, &response) || response.StatusCode != http.StatusNotFound) {
			t.Errorf("read the deleted %s: got %+v, %v, want it to be missing", r.name, state, err)
		}
	}
}

// fields returns the state of an object that was read, or the error.
func fields[T any](v T, err error) func(pick func(T) any) (any, error) {
	return func(pick func(T) any) (any, error) {
		if err != nil {
			return nil, err
		}
		return pick(v), nil
	}
}

func vhostResource(c *rabbithole.Client, vhost string) terraformResource {
	return terraformResource{
		name: "vhost",
		create: func() (*http.Response, error) {
			return c.PutVhost(vhost, rabbithole.VhostSettings{Description: "Shop"})
		},
		read: func() (any, error) {
			return fields(c.GetVhost(vhost))(func(v *rabbithole.VhostInfo) any { return []any{v.Name, v.Description, v.Tracing} })
		},
		want:   []any{vhost, "Shop", false},
		delete: func() (*http.Response, error) { return c.DeleteVhost(vhost) },
	}
}

// The limits are part of the provider's vhost. An update deletes both, whether or not they are set.
func vhostLimitsResource(c *rabbithole.Client, vhost string) terraformResource {
	limits := rabbithole.VhostLimitsValues{"max-queues": 50}
	return terraformResource{
		name:   "vhost limits",
		create: func() (*http.Response, error) { return c.PutVhostLimits(vhost, limits) },
		read: func() (any, error) {
			list, err := c.GetVhostLimits(vhost)
			if err != nil {
				return nil, err
			}
			if len(list) == 0 || len(list[0].Value) == 0 {
				return nil, errGone
			}
			return list[0].Value, nil
		},
		want: limits,
		delete: func() (*http.Response, error) {
			return c.DeleteVhostLimits(vhost, rabbithole.VhostLimits{"max-connections", "max-queues"})
		},
	}
}

func userResource(c *rabbithole.Client, user string) terraformResource {
	tags := rabbithole.UserTags{"policymaker", "management"}
	return terraformResource{
		name: "user",
		create: func() (*http.Response, error) {
			return c.PutUser(user, rabbithole.UserSettings{Password: "secret", Tags: tags})
		},
		read: func() (any, error) {
			return fields(c.GetUser(user))(func(u *rabbithole.UserInfo) any { return []any{u.Name, u.Tags} })
		},
		want:   []any{user, tags},
		delete: func() (*http.Response, error) { return c.DeleteUser(user) },
	}
}

func permissionsResource(c *rabbithole.Client, vhost, user string) terraformResource {
	return terraformResource{
		name: "permissions of " + user,
		create: func() (*http.Response, error) {
			return c.UpdatePermissionsIn(vhost, user, rabbithole.Permissions{Configure: ".*", Write: ".*", Read: ".+"})
		},
		read:   func() (any, error) { return c.GetPermissionsIn(vhost, user) },
		want:   rabbithole.PermissionInfo{User: user, Vhost: vhost, Configure: ".*", Write: ".*", Read: ".+"},
		delete: func() (*http.Response, error) { return c.ClearPermissionsIn(vhost, user) },
	}
}

// The provider takes the first entry of the list, so it needs a 404 if there is none.
func topicPermissionsResource(c *rabbithole.Client, vhost, user string) terraformResource {
	return terraformResource{
		name: "topic permissions",
		create: func() (*http.Response, error) {
			return c.UpdateTopicPermissionsIn(vhost, user, rabbithole.TopicPermissions{
				Exchange: "amq.topic",
				Write:    "^a",
				Read:     ".*",
			})
		},
		read:   func() (any, error) { return c.GetTopicPermissionsIn(vhost, user) },
		want:   []rabbithole.TopicPermissionInfo{{User: user, Vhost: vhost, Exchange: "amq.topic", Write: "^a", Read: ".*"}},
		delete: func() (*http.Response, error) { return c.ClearTopicPermissionsIn(vhost, user) },
	}
}

func exchangeResource(c *rabbithole.Client, vhost, name, kind string, arguments object) terraformResource {
	return terraformResource{
		name: "exchange " + name,
		create: func() (*http.Response, error) {
			return c.DeclareExchange(vhost, name, rabbithole.ExchangeSettings{Type: kind, Durable: true, Arguments: arguments})
		},
		read: func() (any, error) {
			return fields(c.GetExchange(vhost, name))(func(x *rabbithole.DetailedExchangeInfo) any {
				return []any{x.Name, x.Vhost, x.Type, x.Durable, x.AutoDelete, x.Arguments}
			})
		},
		want:   []any{name, vhost, kind, true, false, arguments},
		delete: func() (*http.Response, error) { return c.DeleteExchange(vhost, name) },
	}
}

func queueResource(c *rabbithole.Client, vhost, name string, arguments object) terraformResource {
	return terraformResource{
		name: "queue " + name,
		create: func() (*http.Response, error) {
			return c.DeclareQueue(vhost, name, rabbithole.QueueSettings{Durable: true, Arguments: arguments})
		},
		read: func() (any, error) {
			return fields(c.GetQueue(vhost, name))(func(q *rabbithole.DetailedQueueInfo) any {
				return []any{q.Name, q.Vhost, q.Durable, q.AutoDelete, q.Arguments}
			})
		},
		want:   []any{name, vhost, true, false, arguments},
		delete: func() (*http.Response, error) { return c.DeleteQueue(vhost, name) },
	}
}

// The provider identifies a binding by the properties key in the Location header of its creation.
func bindingResource(c *rabbithole.Client, vhost, source, kind, destination, key string, arguments object) terraformResource {
	binding := rabbithole.BindingInfo{
		Source:          source,
		Destination:     destination,
		DestinationType: kind,
		RoutingKey:      key,
		Arguments:       arguments,
	}

	list := c.ListQueueBindingsBetween
	if kind == "exchange" {
		list = c.ListExchangeBindingsBetween
	}
	return terraformResource{
		name: "binding from " + source + " to " + destination,
		create: func() (*http.Response, error) {
			resp, err := c.DeclareBinding(vhost, binding)
			if err == nil {
				binding.PropertiesKey, err = url.PathUnescape(path.Base(resp.Header.Get("Location")))
			}
			return resp, err
		},
		read: func() (any, error) {
			bindings, err := list(vhost, source, destination)
			if err != nil {
				return nil, err
			}
			for _, b := range bindings {
				if b.PropertiesKey == binding.PropertiesKey {
					return []any{b.Vhost, b.Source, b.DestinationType, b.Destination, b.RoutingKey, b.Arguments}, nil
				}
			}
			return nil, errGone
		},
		want:   []any{vhost, source, kind, destination, key, arguments},
		delete: func() (*http.Response, error) { return c.DeleteBinding(vhost, binding) },
	}
}

func policyResource(c *rabbithole.Client, vhost string) terraformResource {
	policy := rabbithole.Policy{
		Vhost:      vhost,
		Name:       "bounded",
		Pattern:    "^orders$",
		ApplyTo:    "queues",
		Priority:   2,
		Definition: rabbithole.PolicyDefinition{"max-length": 1000, "overflow": "reject-publish"},
	}
	return terraformResource{
		name:   "policy",
		create: func() (*http.Response, error) { return c.PutPolicy(vhost, policy.Name, policy) },
		read:   func() (any, error) { return c.GetPolicy(vhost, policy.Name) },
		want:   policy,
		delete: func() (*http.Response, error) { return c.DeletePolicy(vhost, policy.Name) },
	}
}

func operatorPolicyResource(c *rabbithole.Client, vhost string) terraformResource {
	policy := rabbithole.OperatorPolicy{
		Vhost:      vhost,
		Name:       "short",
		Pattern:    ".*",
		ApplyTo:    "queues",
		Priority:   1,
		Definition: rabbithole.PolicyDefinition{"message-ttl": 3600000},
	}
	return terraformResource{
		name:   "operator policy",
		create: func() (*http.Response, error) { return c.PutOperatorPolicy(vhost, policy.Name, policy) },
		read:   func() (any, error) { return c.GetOperatorPolicy(vhost, policy.Name) },
		want:   policy,
		delete: func() (*http.Response, error) { return c.DeleteOperatorPolicy(vhost, policy.Name) },
	}
}

// The definition has the provider's defaults.
func shovelResource(c *rabbithole.Client, vhost string) terraformResource {
	definition := rabbithole.ShovelDefinition{
		SourceProtocol:      "amqp091",
		SourceURI:           rabbithole.URISet{"amqp:///" + url.PathEscape(vhost)},
		SourceQueue:         "orders",
		DestinationProtocol: "amqp091",
		DestinationURI:      rabbithole.URISet{"amqp://guest:guest@" + shared.AMQP + "/" + url.PathEscape(vhost)},
		DestinationQueue:    "plain",
		AckMode:             "on-confirm",
		ReconnectDelay:      1,
	}
	return terraformResource{
		name:   "shovel",
		create: func() (*http.Response, error) { return c.DeclareShovel(vhost, "out", definition) },
		read: func() (any, error) {
			return fields(c.GetShovel(vhost, "out"))(func(s *rabbithole.ShovelInfo) any {
				return []any{s.Name, s.Vhost, s.Definition}
			})
		},
		want:   []any{"out", vhost, definition},
		delete: func() (*http.Response, error) { return c.DeleteShovel(vhost, "out") },
	}
}
