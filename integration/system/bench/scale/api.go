package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/trivium-mq/trivium/integration/support/harness"
)

// sessionPagePath is the first page of the console's list of sessions.
const sessionPagePath = "/api/mqtt/sessions?page=1&page_size=100"

// api returns a client that gives up on a node that does not answer.
func (n *node) api() harness.API {
	api := n.API()
	api.Timeout = 2 * time.Minute
	return api
}

// awaitSessions waits until the node counts want sessions.
func (n *node) awaitSessions(want int) error {
	return await(fmt.Sprintf("%d sessions", want), func() bool {
		var page struct {
			Total int `json:"total_count"`
		}
		body, err := n.api().Try(http.MethodGet, "/api/mqtt/sessions?page=1&page_size=1", nil)
		return err == nil && json.Unmarshal([]byte(body), &page) == nil && page.Total == want
	})
}

// saveProfile writes a profile of the node, such as heap, to a file.
func (n *node) saveProfile(profile, file string) error {
	body, err := n.api().Try(http.MethodGet, "/debug/pprof/"+profile, nil)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o750); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(body), 0o600)
}

// startProfile starts a CPU profile if the options ask for it. The function that it returns waits
// for that, and adds a heap profile.
func (n *node) startProfile(phase string) (finish func() error) {
	if n.options.profiles == "" || n.mosquitto {
		return func() error { return nil }
	}
	file := filepath.Join(n.options.profiles, phase)
	cpu := make(chan error, 1)
	go func() { cpu <- n.saveProfile("profile?seconds="+strconv.Itoa(n.options.profileSeconds), file+".cpu") }()
	return func() error { return cmp.Or(n.saveProfile("heap?gc=1", file+".heap"), <-cpu) }
}
