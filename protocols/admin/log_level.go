package admin

import (
	"net/http"
	"strings"
)

// logLevelInfo is an element of the response of /api/log-level.
type logLevelInfo struct {
	Node  string `json:"node"`
	Level string `json:"level"` // "unknown" if the node did not answer
}

// pathNode returns the ID of the node that the path names, with or without the prefix of
// nodeName, or "" for all nodes.
func (c *call) pathNode() string {
	if len(c.args) == 0 {
		return ""
	}
	if id, ok := strings.CutPrefix(c.args[0], nodeName("")); ok && id != "" {
		return id
	}
	return c.args[0]
}

// getLogLevel is GET /api/log-level and /api/log-level/{node}.
func getLogLevel(c *call) error {
	levels, missing, err := c.s.status.LogLevels(c.r.Context(), c.pathNode(), "")
	if err != nil {
		return err
	}
	list := []logLevelInfo{}
	for _, l := range levels {
		list = append(list, logLevelInfo{l.Node, l.Level})
	}
	for _, node := range missing {
		list = append(list, logLevelInfo{node, "unknown"})
	}
	return c.writeJSON(list)
}

// putLogLevel is PUT /api/log-level and /api/log-level/{node}. It responds with 503 if a node did
// not answer; the others then have the new level.
func putLogLevel(c *call) error {
	var body struct {
		Level string `json:"level"`
	}
	if err := c.read(&body); err != nil {
		return err
	}
	if body.Level == "" {
		return badRequest(`expected a body such as {"level": "debug"}`)
	}

	_, missing, err := c.s.status.LogLevels(c.r.Context(), c.pathNode(), body.Level)
	if err != nil {
		return err
	}

	auditOf(c.r).add(fields{"log_level": body.Level})
	if len(missing) == 0 {
		return c.noContent()
	}

	reason := "these nodes did not answer and may have their old log level: " + strings.Join(missing, ", ")
	if c.pathNode() == "" {
		reason += "; the others have the new one"
	}
	return &apiError{http.StatusServiceUnavailable, "unavailable", reason}
}
