package objects

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trivium-mq/trivium/kernel"
	"github.com/trivium-mq/trivium/kernel/broker"
	"github.com/trivium-mq/trivium/protocols/admin/api"
	"github.com/trivium-mq/trivium/protocols/admin/request"
	"github.com/trivium-mq/trivium/protocols/admin/rest"
)

// The bounds of one response of listRetainedTopics.
const (
	maxRetainedNames     = 25_000
	maxRetainedNameBytes = 2 << 20
	topicListTime        = 500 * time.Millisecond
)

// maxNamedTopics limits api.ListRetainedRequest.Topics.
const maxNamedTopics = 100

// retainedFilters returns the filters whose retained messages a request asks for.
func retainedFilters(req *api.ListRetainedRequest) ([]string, error) {
	switch {
	case len(req.Topics) == 0:
		return []string{cmp.Or(req.Filter, "#")}, nil
	case req.Filter != "" || req.After != "":
		return nil, rest.BadRequest("topic cannot be combined with filter or after")
	case len(req.Topics) > maxNamedTopics || slices.ContainsFunc(req.Topics, kernel.HasWildcard):
		return nil, rest.BadRequest(fmt.Sprintf("topic takes at most %d names without wildcards", maxNamedTopics))
	}
	return req.Topics, nil
}

// listRetainedTopics lists the names of the topics that have a retained message. Without the payloads, a client can
// afford to load those of a whole fleet.
func listRetainedTopics(c *request.Caller, req *api.ListRetainedTopicsRequest) (*api.RetainedTopics, error) {
	if err := c.Reserve(messagesMemory); err != nil {
		return nil, err
	}

	page := &api.RetainedTopics{Topics: []string{}}
	isWanted := topicSearch(req.Search)
	deadline := time.Now().Add(topicListTime)
	bytes := 0
	err := c.WithConn(req.VHost, func(conn *broker.Conn) error {
		return c.Broker.Retained.Browse(c.Ctx, conn.Client, cmp.Or(req.Filter, "#"), req.After,
			func(topic string, _ *kernel.Record) bool {
				if isWanted(topic) {
					page.Topics = append(page.Topics, topic)
					bytes += len(topic)
				}
				if len(page.Topics) == maxRetainedNames || bytes >= maxRetainedNameBytes || time.Now().After(deadline) {
					page.After = topic
				}
				return page.After == ""
			})
	})
	return page, err
}

// topicSearch returns a function that reports whether a topic name contains a text, ignoring case.
func topicSearch(text string) func(topic string) bool {
	text = strings.ToLower(text)
	return func(topic string) bool { return text == "" || strings.Contains(strings.ToLower(topic), text) }
}
