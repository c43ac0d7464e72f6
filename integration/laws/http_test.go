package laws

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/trivium-mq/trivium/integration/harness"
)

const (
	// endpointKind is the web service of a webhook.
	endpointKind kind = "endpoint"
	// filtered is the reason for a copy that does not match the filter of a shovel.
	filtered = "filtered"
	// ownQueue begins the name of the queue through which a shovel reads an exchange.
	ownQueue = "shovel."
	// endpointURL stands for the address of a run's web service.
	endpointURL = "http://localhost:8000"
)

// drawWebhook adds a shovel to a web service, from a queue or from an exchange.
func drawWebhook(g *generator) {
	name := g.name("webhook")
	endpoint, deadLetters := "endpoint-"+name, "shovel-dead-letters."+name
	source, text := g.destination(g.some("jobs")), ""
	line := fmt.Sprintf("shovel set %s dest-uri=%s/%s dest-concurrency=%d", name, endpointURL, endpoint, pick(g, 1, 8))

	var queue, needs string
	var from pattern
	if source != nil && !source.shortTTL && source.onward == nil && g.oneIn(3) {
		queue, needs = source.name, source.name
		line += " src-queue=" + queue
	} else {
		queue, needs, from = ownQueue+name, mqttExchange, pick(g, sensorPatterns...)
		if g.oneIn(3) {
			needs, from = events, pick(g, eventPatterns...)
		}
		line += " src-exchange=" + needs + " src-exchange-key=" + from.text

		// No key or header has one of these texts.
		text = pick(g, "", "m2", "m3", "m4")
		if text != "" {
			line += " --text " + text
		}
	}

	g.add(step{
		command: shell("trivium", strings.Split(line, " ")...),
		needs:   []string{needs},
		act: func(r *run, s *step) outcome {
			return r.command(s, strings.Split(strings.Replace(line, endpointURL, r.service.url(r), 1), " "))
		},
		effect: func(in *installation) {
			creates(name)(in)
			in.create(endpointKind, endpoint).filter = text
			in.create(queueKind, deadLetters)
			if from.text != "" {
				in.create(queueKind, queue).filter = text
				in.link(admin, needs, from, queue)
			}
			in.destination(queue).onward = &transfer{name: name, to: []address{{key: endpoint}, {key: deadLetters}}}
		},
	})
}

// A webService serves the endpoints of a run. By the last digit of a message, it refuses some for good,
// and fails the first attempt of others.
type webService struct {
	server *httptest.Server // nil until it is needed

	mu       sync.Mutex
	accepted map[string][]string // bodies by endpoint
	byID     map[string]string   // endpoint and body
	shared   string              // describes two messages with one ID, if there are any
}

func (s *webService) url(r *run) string {
	if s.server == nil {
		s.accepted, s.byID = map[string][]string{}, map[string]string{}
		s.server = httptest.NewServer(s)
		r.t.Cleanup(s.server.Close)
	}
	return s.server.URL
}

func (s *webService) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	raw, err := io.ReadAll(req.Body)
	if err != nil {
		return
	}
	endpoint, body, id := strings.TrimPrefix(req.URL.Path, "/"), string(raw), req.Header.Get("Webhook-Id")

	s.mu.Lock()
	defer s.mu.Unlock()
	earlier, repeated := s.byID[id]
	s.byID[id] = body + " at " + endpoint
	if repeated && earlier != s.byID[id] {
		s.shared = earlier + " and " + s.byID[id]
	}

	switch {
	case strings.HasSuffix(body, "7"):
		w.WriteHeader(http.StatusUnprocessableEntity)
	case strings.HasSuffix(body, "3") && !repeated:
		w.WriteHeader(http.StatusServiceUnavailable)
	default:
		s.accepted[endpoint] = append(s.accepted[endpoint], body)
	}
}

// readEndpoint records what an endpoint has accepted, which must match its filter.
func (r *run) readEndpoint(d *destination) outcome {
	s := &r.service
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.shared != "" {
		return outcome{unknown, &violation{law: accounting, kind: "two messages have one webhook ID", detail: s.shared}}
	}

	for _, body := range s.accepted[d.name] {
		if !strings.Contains(body, d.filter) {
			detail := fmt.Sprintf("%s got %s, want only messages with %s", d.name, body, d.filter)
			return outcome{unknown, &violation{law: accounting, kind: "a filter passes a message", detail: detail}}
		}
		r.receive(d.name, body)
	}
	return outcome{answer: accepted}
}

// stopBlockedWebhooks stops the webhooks that hold messages at rest, and returns the function that starts
// them again. Their queues may drop what they return, which a stopping node would count after its
// counters were read.
func (r *run) stopBlockedWebhooks(s *step) (start func(), found *violation) {
	backlogs, err := r.backlogs()
	harness.Must(r.t, err)

	var blocked []*transfer
	for _, d := range r.destinations {
		if d.onward != nil && strings.HasPrefix(d.onward.name, "webhook") && !d.onward.stopped && backlogs[d.name].Unacked > 0 {
			blocked = append(blocked, d.onward)
		}
	}

	change := func(verb string) {
		for _, webhook := range blocked {
			harness.Must(r.t, r.command(s, []string{"shovel", verb, webhook.name}).err)
			webhook.stopped = verb == "stop"
		}
	}
	change("stop")
	return func() { change("start") }, r.awaitRest()
}

// discardsOf returns the discards of a node by reason, with the copies that its shovels have filtered out.
func (r *run) discardsOf(n *harness.Node) map[string]int {
	counts := map[string]int{filtered: int(n.MetricOrZero(r.t, `trivium_shovel_messages_total{outcome="filtered"}`))}
	maps.Copy(counts, n.Discards(r.t))
	return counts
}

// rawPath returns the request that does over HTTP what a client of the publication's protocol would.
func (p publication) rawPath() string {
	query := url.Values{"exchange": {p.to.exchange}, "routing_key": {p.routingKey()}}
	switch {
	case p.protocol == mqtt:
		query = url.Values{"mqtt_topic": {p.to.key}, "retain": {fmt.Sprint(p.retain)}}
	case p.protocol == kafka:
		query = url.Values{"kafka_topic": {p.to.key}}
	case p.to.exchange == "":
		query = url.Values{"queue": {p.to.key}}
	}
	return "publish/%2F?" + query.Encode()
}

// publishRaw publishes with the route that needs no tag.
func (r *run) publishRaw(node int, p publication, body string) outcome {
	api := r.node(node).API().As(p.user, password(p.user)).With("Idempotency-Key", body)
	api.Timeout = harness.Timeout
	resp, err := api.Send(http.MethodPost, p.rawPath(), body)
	if err != nil {
		return outcome{unknown, err}
	}

	err = fmt.Errorf("status %d: %s", resp.Status, resp.Body)
	switch {
	case resp.Body == `{"routed":true}`:
		return outcome{answer: accepted}
	case resp.Body == `{"routed":false}`:
		return outcome{answer: unroutable}
	case slices.Contains([]int{http.StatusForbidden, http.StatusNotFound}, resp.Status), strings.Contains(resp.Body, "limit_exceeded"):
		return outcome{refused, err}
	case resp.Status == http.StatusTooManyRequests, resp.Status == http.StatusServiceUnavailable:
		return outcome{unknown, err}
	}
	return outcome{unknown, &violation{law: accounting, kind: "an HTTP publish has an unexpected status", detail: err.Error()}}
}
