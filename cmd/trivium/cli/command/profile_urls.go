package command

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trivium-mq/trivium/cmd/trivium/apiclient"
)

const (
	// readyWait is how long a command waits for a node of its profile to be ready, before it takes one that is not.
	readyWait = 2 * time.Second
	// answerWait is how long it waits if no node answers at all.
	answerWait = 30 * time.Second
)

// Urls returns the profile's URLs. There is at least one.
func (p *Profile) Urls() []string { return strings.Split(p.URL, ",") }

// scheme validates the URLs, and returns their scheme. They must agree, so that an outage cannot turn TLS off.
func (p *Profile) scheme() (scheme string, err error) {
	for _, text := range p.Urls() {
		u, err := parseURL(text)
		if err != nil {
			return "", err
		}
		if scheme != "" && u.Scheme != scheme {
			return "", Usagef("--url must be either http:// or https:// for all nodes")
		}
		scheme = u.Scheme
	}
	return scheme, nil
}

// readiness is the outcome of asking one node whether it is ready. It is zero while the answer is pending.
type readiness struct {
	index    int // of the URL
	answered bool
	ready    bool
	err      error // why the node did not answer
}

// chooseURL returns the first of the profile's URLs whose node is ready within readyWait, or else the first whose node
// has answered. A command sends all its requests there, so that no change can be made twice. The only URL of a profile
// is returned without a request.
func (p *Profile) chooseURL(ctx context.Context, local LocalNode, caFile string) (string, error) {
	urls := p.Urls()
	if len(urls) == 1 {
		return urls[0], nil
	}

	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()

	outcomes := make(chan readiness, len(urls))
	for i, base := range urls {
		requests.Go(func() {
			ready, err := askReady(ctx, base, local, caFile)
			outcomes <- readiness{index: i, answered: err == nil, ready: ready, err: err}
		})
	}

	nodes := make([]readiness, len(urls))
	deadline, isLate := time.After(readyWait), false
	for pending := len(urls); pending > 0; {
		select {
		case outcome := <-outcomes:
			nodes[outcome.index] = outcome
			pending--
		case <-deadline:
			isLate = true
		}
		if i := bestNode(nodes, isLate); i >= 0 {
			return urls[i], nil
		}
	}

	var failures []string
	advice := p.addressAdvice()
	for _, n := range nodes {
		failures = append(failures, n.err.Error())
		advice = cmp.Or(apiclient.TLSAdvice(n.err), advice)
	}
	return "", apiclient.ConnectError{Err: fmt.Errorf("no node answers: %s; %s", strings.Join(failures, "; "), advice)}
}

// bestNode returns the index of the node to use, or -1 if there is none yet. isLate says that readyWait has passed.
func bestNode(nodes []readiness, isLate bool) int {
	for i, n := range nodes {
		if n.ready {
			return i
		}
		if isPending := !n.answered && n.err == nil; isPending && !isLate {
			return -1
		}
	}
	return slices.IndexFunc(nodes, func(n readiness) bool { return n.answered })
}

// askReady asks a node whether it is ready. It sends no credentials.
func askReady(ctx context.Context, base string, local LocalNode, caFile string) (bool, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(base, "/")+"/health/ready", nil)
	if err != nil {
		return false, err
	}
	transport, err := NewTransport(local, req.URL.Hostname(), caFile)
	if err != nil {
		return false, err
	}
	defer transport.CloseIdleConnections()

	resp, err := (&http.Client{Transport: transport}).Do(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK, nil
}

// addressAdvice says how to reach another node with the profile's login and CA.
func (p *Profile) addressAdvice() string {
	return fmt.Sprintf(
		"to use another node, give --profile %s --url URL, or list several URLs with `trivium profile set`",
		QuoteWord(p.name),
	)
}

// UnusedProfileAdvice says that an address from --url, or else from the environment, has switched the current profile
// off. It returns "" if there is no current profile.
func UnusedProfileAdvice(fromFlag bool) string {
	f, err := LoadProfiles()
	if err != nil || f.Current == "" {
		return ""
	}

	source := apiclient.EnvURL
	if fromFlag {
		source = "--url"
	}
	return fmt.Sprintf("%s has switched the current profile off; to use its login and CA, add --profile %s", source, QuoteWord(f.Current))
}
