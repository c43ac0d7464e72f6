package laws

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
)

// traffic is what clients publish while the broker carries out a command.
//
// A command needs much longer to start than the broker needs for the change. So the command goes through a proxy, which
// starts the publishers when the request comes. A few messages then span the change, on a machine of any speed.
type traffic struct {
	publications []publication // each has a connection of its own
	rounds       int           // the most times that each is repeated
}

// addTraffic gives traffic to the latest command that follows the step with the ID after, if there is one.
func (g *generator) addTraffic(after int, t traffic) {
	for i := len(g.plan.steps) - 1; i >= after; i-- {
		if s := g.plan.steps[i]; s.isCommand {
			s.traffic = t
			return
		}
	}
}

// proxyWithTraffic starts a proxy for the command of a step. Its Close waits for the publishers.
func (r *run) proxyWithTraffic(s *step) *httptest.Server {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: r.node(s.node).HTTP})
	proxy.Transport = &http.Transport{DisableKeepAlives: true}

	return httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		// A server closes the body of a request when the response begins. The proxy's transport may not have made its last
		// read of that body by then. It would get an error, close its connection to the node, and cut off the response.
		if err := http.NewResponseController(w).EnableFullDuplex(); err != nil {
			r.t.Errorf("failed to keep the body of a request open: %v", err)
		}

		if req.Method != http.MethodGet && !strings.Contains(req.URL.Path, "definitions-diff") {
			stop := r.startTraffic(s.traffic)
			defer stop()
		}
		proxy.ServeHTTP(w, req)
	}))
}

// startTraffic returns once each publisher has had its first answer. stop waits for their last answers.
func (r *run) startTraffic(t traffic) (stop func()) {
	var connected, publishers sync.WaitGroup
	var isStopped atomic.Bool
	begin := make(chan struct{})

	for _, p := range t.publications {
		if !r.has(p.needs()) {
			continue
		}

		prefix := fmt.Sprint("t", r.journal.tick(), "-")
		connected.Add(1)
		publishers.Go(func() {
			own := &clients{ctx: r.ctx}
			defer own.close()
			result := r.publish(own, p, prefix+"0")
			connected.Done()

			<-begin
			for i := 1; i <= t.rounds && result.err == nil && !isStopped.Load(); i++ {
				result = r.publish(own, p, fmt.Sprint(prefix, i))
			}
		})
	}

	connected.Wait()
	close(begin)
	return func() {
		isStopped.Store(true)
		publishers.Wait()
	}
}
