package laws

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
)

// endpointURL stands for the address of a run's web service in a command.
const endpointURL = "http://localhost:8000"

// drawWebhook adds a shovel to a web service.
func drawWebhook(g *generator) {
	name := g.name("webhook")
	endpoint := "endpoint-" + name
	concurrency := pick(g, 1, 8)
	g.add(step{
		command: "# a web service answers at " + endpointURL + "/" + endpoint,
		act:     (*run).startWebService,
		effect: func(in *installation) {
			d := in.create(endpointKind, endpoint)
			d.life.from = 0
			d.ordersByKey = concurrency > 1
		},
	})

	target := fmt.Sprintf("dest-uri=%s/%s dest-concurrency=%d", endpointURL, endpoint, concurrency)
	g.shovel(name, g.source(name), target, address{key: endpoint})
}

// isUnprocessable reports whether the web service refuses a message for good.
func isUnprocessable(id string) bool { return strings.HasSuffix(id, "7") }

// A webService serves the endpoints of a run. By the last digit of a message's ID, it refuses some messages for good,
// and fails the first attempt of others with a status or with a closed connection.
type webService struct {
	*httptest.Server
	journal *journal

	mu     sync.Mutex
	byID   map[string]string // the message and the endpoint of each Webhook-Id
	shared string            // describes two messages with one Webhook-Id, if there are any
}

func (r *run) startWebService(*step) outcome {
	if r.service == nil {
		r.service = &webService{journal: r.journal, byID: map[string]string{}}
		r.service.Server = httptest.NewServer(r.service)
		r.t.Cleanup(r.service.Close)
		r.hosts[endpointURL] = r.service.URL
	}
	return outcome{answer: accepted}
}

func (s *webService) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return
	}
	endpoint := strings.TrimPrefix(req.URL.Path, "/")
	id, webhookID := idOf(string(body)), req.Header.Get("Webhook-Id")

	s.mu.Lock()
	defer s.mu.Unlock()
	earlier, repeated := s.byID[webhookID]
	s.byID[webhookID] = id + " at " + endpoint
	if repeated && earlier != s.byID[webhookID] {
		s.shared = earlier + " and " + s.byID[webhookID]
	}

	switch {
	case isUnprocessable(id):
		w.WriteHeader(http.StatusUnprocessableEntity)
	case strings.HasSuffix(id, "3") && !repeated:
		w.WriteHeader(http.StatusServiceUnavailable)
	case strings.HasSuffix(id, "15") && !repeated:
		w.WriteHeader(http.StatusTooManyRequests)
	case strings.HasSuffix(id, "25") && !repeated:
		panic(http.ErrAbortHandler)
	default:
		got := content{body: string(body), properties: properties{contentType: req.Header.Get("Content-Type")}, over: webhook}
		s.journal.take(endpoint, got, accept)
	}
}

// checkWebhookIDs checks that a web service can tell the messages apart by their IDs.
func (r *run) checkWebhookIDs() *violation {
	if r.service == nil {
		return nil
	}

	r.service.mu.Lock()
	defer r.service.mu.Unlock()
	if r.service.shared != "" {
		return broken(accounting, "two messages have one webhook ID", "%s", r.service.shared)
	}
	return nil
}
