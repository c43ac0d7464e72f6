package laws

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

func apiOf(at harness.Addresses, user string) harness.API {
	api := at.API().As(user, password(user))
	api.Timeout = harness.Timeout
	return api
}

// request calls the HTTP API as the administrator, and returns the body of the response.
func (r *run) request(node int, method, path, body string) (string, outcome) {
	return call(apiOf(r.node(node).Addresses, admin), method, path, body)
}

func call(api harness.API, method, path, body string) (string, outcome) {
	resp, err := api.Send(method, path, body)
	if err != nil {
		return "", outcome{unknown, err}
	}

	err = fmt.Errorf("%s: status %d: %s", path, resp.Status, resp.Body)
	isBusy := slices.Contains([]int{http.StatusTooManyRequests, http.StatusServiceUnavailable}, resp.Status)
	switch {
	case resp.Status < http.StatusMultipleChoices:
		return resp.Body, outcome{answer: accepted}
	case isBusy && !strings.Contains(resp.Body, "limit_exceeded"):
		return "", outcome{unknown, err}
	}
	return "", outcome{refused, err}
}

// get decodes a response of the HTTP API.
func (r *run) get(path string, out any) error { return getFrom(r.node(0).Addresses, path, out) }

func getFrom(at harness.Addresses, path string, out any) error {
	body, result := call(apiOf(at, admin), http.MethodGet, path, "")
	if result.err != nil {
		return result.err
	}
	return json.Unmarshal([]byte(body), out)
}

// request adds a step that calls the HTTP API as the administrator.
func (g *generator) request(method, path, body string, needs ...string) {
	g.add(step{
		command: curl(admin, path, body),
		needs:   needs,
		act: func(r *run, s *step) outcome {
			_, result := r.request(s.node, method, path, body)
			return result
		},
	})
}

// An httpPublisher uses RabbitMQ's route for publishing, or the route that does what a client of another protocol would.
type httpPublisher struct{ api harness.API }

func (p httpPublisher) publish(_ context.Context, messages []*message) error {
	for _, m := range messages {
		var response string
		if m.manner == overHTTP {
			api := p.api.With("Idempotency-Key", m.id).With("Content-Type", m.properties()[contentType])
			response, m.outcome = call(api, http.MethodPost, m.protocolPath(), m.body())
		} else {
			response, m.outcome = call(p.api, http.MethodPost, m.exchangePath(), m.exchangeBody())
		}

		if strings.Contains(response, "false") {
			m.answer = unroutable
		}
	}
	return nil
}

func (m *message) exchangePath() string {
	if m.to.exchange == "" {
		return "exchanges/%2F/amq.default/publish"
	}
	return "exchanges/%2F/" + m.to.exchange + "/publish"
}

func (m *message) exchangeBody() string {
	fields := m.properties().toHTTP()
	fields["delivery_mode"] = 2
	fields["headers"] = m.headers()

	body, _ := json.Marshal(map[string]any{ // numbers and strings cannot fail
		"routing_key":      m.to.routingKey(),
		"payload":          m.body(),
		"payload_encoding": "string",
		"properties":       fields,
	})
	return string(body)
}

func (m *message) protocolPath() string {
	query := url.Values{"exchange": {m.to.exchange}, "routing_key": {m.to.routingKey()}}
	switch {
	case m.protocol.isMQTT():
		query = url.Values{"mqtt_topic": {m.to.key}, "retain": {fmt.Sprint(m.retain)}}
	case m.protocol == kafka:
		query = url.Values{"kafka_topic": {m.to.key}}
	case m.to.exchange == "":
		query = url.Values{"queue": {m.to.key}}
	}
	return "publish/%2F?" + query.Encode()
}

func getPath(queue string) string { return "queues/%2F/" + url.PathEscape(queue) + "/get" }

func getBody(d disposition) string {
	modes := map[disposition]string{accept: "ack_requeue_false", reject: "reject_requeue_false", requeue: "reject_requeue_true"}
	return fmt.Sprintf(`{"count":1,"encoding":"auto","ackmode":%q}`, modes[d])
}

// getHTTP takes one message from a queue, and reports whether there was one.
func (r *run) getHTTP(at harness.Addresses, queue string, d disposition) (found bool, err error) {
	response, result := call(apiOf(at, admin), http.MethodPost, getPath(queue), getBody(d))
	if result.answer == unknown && d != requeue {
		return false, errInconclusive // it may have taken a message
	}
	if result.err != nil {
		return false, result.err
	}

	var list []struct {
		Payload    string
		Properties map[string]any
	}
	if err := json.Unmarshal([]byte(response), &list); err != nil || len(list) == 0 {
		return false, err
	}
	r.journal.take(queue, contentOfHTTP(list[0].Payload, list[0].Properties), d)
	return true, nil
}
